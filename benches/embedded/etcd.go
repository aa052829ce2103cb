// The child process with three embedded etcds and their in-process clients. main.rs describes its input and output.
package main

import (
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"net/url"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/server/v3/embed"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3client"
)

// members.rs has the same numbers.
const keys, valueBytes = 10_000, 256

var value = strings.Repeat("x", valueBytes)

func must[T any](result T, err error) T {
	if err != nil {
		panic(err)
	}
	return result
}

func start(ports []string, dir string) []*clientv3.Client {
	var cluster []string
	for _, port := range ports {
		cluster = append(cluster, port+"=http://127.0.0.1:"+port)
	}
	var members []*embed.Etcd
	for _, port := range ports {
		config, peer := embed.NewConfig(), []url.URL{{Scheme: "http", Host: "127.0.0.1:" + port}}
		config.Name, config.Dir, config.LogLevel = port, filepath.Join(dir, port), "fatal"
		config.ListenPeerUrls, config.AdvertisePeerUrls = peer, peer
		config.ListenClientUrls, config.AdvertiseClientUrls = nil, nil
		config.InitialCluster = strings.Join(cluster, ",")
		members = append(members, must(embed.StartEtcd(config)))
	}
	var clients []*clientv3.Client
	for _, member := range members {
		<-member.Server.ReadyNotify()
		clients = append(clients, v3client.New(member.Server))
	}
	return clients
}

func call(client *clientv3.Client, work string, number int) {
	key := "/bench/k" + strconv.Itoa(number)
	var options []clientv3.OpOption
	switch work {
	case "put":
		must(client.Put(context.Background(), key, value))
		return
	case "local-get":
		options = append(options, clientv3.WithSerializable())
	case "get":
	default:
		panic("unknown work: " + work)
	}
	if must(client.Get(context.Background(), key, options...)).Count != 1 {
		panic(work + " has a wrong result")
	}
}

// run lets each task fill its part of the keys, or call random keys until the end. It returns the number of calls.
func run(clients []*clientv3.Client, work string, tasks int, end time.Time) int64 {
	var total atomic.Int64
	var group sync.WaitGroup
	for task := range tasks {
		group.Go(func() {
			client, calls := clients[task%len(clients)], int64(0)
			if work == "fill" {
				for number := task; number < keys; number += tasks {
					call(client, "put", number)
					calls++
				}
			} else {
				for ; time.Now().Before(end); calls++ {
					call(client, work, rand.IntN(keys))
				}
			}
			total.Add(calls)
		})
	}
	group.Wait()
	return total.Load()
}

func main() {
	started := time.Now()
	clients := start(os.Args[1:4], os.Args[4])
	fmt.Println(time.Since(started).Seconds())
	for {
		var work string
		var tasks int
		var seconds float64
		count, err := fmt.Scanln(&work, &tasks, &seconds)
		if err == io.EOF {
			return
		}
		must(count, err)
		fmt.Println(run(clients, work, tasks, time.Now().Add(time.Duration(seconds*float64(time.Second)))))
	}
}
