// The child process with three embedded etcds and their in-process clients. main.rs describes its input and output.
package main

import (
	"context"
	"errors"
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
	"go.etcd.io/etcd/client/v3/concurrency"
	"go.etcd.io/etcd/server/v3/embed"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3client"
)

// members.rs and calls.rs have the same values.
const prefix, valueBytes, ttlSeconds, pageKeys = "/bench/", 256, 60, 500

var (
	value     = strings.Repeat("x", valueBytes)
	directory = os.Args[4]
	keys      = must(strconv.Atoi(os.Args[5]))
)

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

// call does one unit of work, and returns whether its result is right. No other task uses the name own.
func call(client *clientv3.Client, work string, number int, own string) bool {
	ctx, key := context.Background(), prefix+"k"+strconv.Itoa(number)
	switch work {
	case "put":
		return must(client.Put(ctx, key, value)).Header.Revision > 0
	case "get":
		return must(client.Get(ctx, key)).Count == 1
	case "local-get":
		return must(client.Get(ctx, key, clientv3.WithSerializable())).Count == 1
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	switch work {
	case "txn":
		absent := clientv3.Compare(clientv3.CreateRevision("/missing"), "=", 0)
		return must(client.Txn(ctx).If(absent).Then(clientv3.OpPut(own, "x")).Commit()).Succeeded
	case "put-delete":
		must(client.Put(ctx, own, "x"))
		return must(client.Delete(ctx, own)).Deleted == 1
	case "range":
		return len(must(client.Get(ctx, prefix, clientv3.WithPrefix())).Kvs) == keys
	case "pages":
		found, end := 0, clientv3.WithRange(clientv3.GetPrefixRangeEnd(prefix))
		for from, more := prefix, true; more; {
			page := must(client.Get(ctx, from, end, clientv3.WithLimit(pageKeys)))
			found, from, more = found+len(page.Kvs), string(page.Kvs[len(page.Kvs)-1].Key)+"\x00", page.More
		}
		return found == keys
	case "count":
		return must(client.Get(ctx, prefix, clientv3.WithPrefix(), clientv3.WithCountOnly())).Count == int64(keys)
	case "watch":
		events := client.Watch(ctx, own)
		must(client.Put(ctx, own, "x"))
		return len((<-events).Events) == 1
	case "follow":
		listed, view := must(client.Get(ctx, prefix, clientv3.WithPrefix())), map[string][]byte{}
		for _, pair := range listed.Kvs {
			view[string(pair.Key)] = pair.Value
		}
		client.Watch(ctx, prefix, clientv3.WithPrefix(), clientv3.WithRev(listed.Header.Revision+1))
		return len(view) == keys
	case "wait-for":
		events := client.Watch(ctx, own, clientv3.WithRev(must(client.Get(ctx, own)).Header.Revision+1))
		must(client.Put(ctx, own, "x"))
		return len((<-events).Events) == 1
	case "lease":
		lease := must(client.Grant(ctx, ttlSeconds)).ID
		isAlive := must(client.KeepAliveOnce(ctx, lease)).TTL == ttlSeconds && must(client.TimeToLive(ctx, lease)).TTL > 0
		must(client.Revoke(ctx, lease))
		return isAlive
	case "register", "lock", "campaign":
		session := must(concurrency.NewSession(client, concurrency.WithTTL(ttlSeconds)))
		return hold(ctx, session, work, own) == nil && session.Close() == nil
	case "members":
		return len(must(client.MemberList(ctx)).Members) == 3
	case "backup":
		file := must(os.CreateTemp(directory, ""))
		must(io.Copy(file, must(client.SnapshotWithVersion(ctx)).Snapshot))
		return errors.Join(file.Sync(), file.Close(), os.Remove(file.Name())) == nil
	case "put-compact":
		return must(client.Compact(ctx, must(client.Put(ctx, own, "x")).Header.Revision)) != nil
	}
	panic("unknown work: " + work)
}

// hold creates a key that ends with the session.
func hold(ctx context.Context, session *concurrency.Session, work string, name string) error {
	switch work {
	case "lock":
		return concurrency.NewMutex(session, name).Lock(ctx)
	case "campaign":
		election := concurrency.NewElection(session, name)
		if err := election.Campaign(ctx, "x"); err != nil {
			return err
		}
		_, err := election.Leader(ctx)
		return err
	}
	_, err := session.Client().Put(ctx, name, "x", clientv3.WithLease(session.Lease()))
	return err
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
					call(client, "put", number, "")
					calls++
				}
			} else {
				for own := fmt.Sprintf("/%s/%d", work, task); time.Now().Before(end); calls++ {
					if !call(client, work, rand.IntN(keys), own) {
						panic(work + " has a wrong result")
					}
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
	clients := start(os.Args[1:4], directory)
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
