// The Go client with its sessions, locks, elections and STM. See ../README.md.
package main

import (
	"context"
	"flag"
	"fmt"
	"log"
	"os"
	"strconv"
	"strings"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/transport"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
)

const counter = "/app/counter"

var ctx = context.Background()

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func connect(rejectOld bool, sync time.Duration) *clientv3.Client {
	config := clientv3.Config{Endpoints: flag.Args(), DialTimeout: 30 * time.Second, RejectOldCluster: rejectOld}
	config.AutoSyncInterval = sync
	config.Username, config.Password, _ = strings.Cut(os.Getenv("ETCDCTL_USERNAME"), ":")
	if ca := os.Getenv("ETCDCTL_CA_FILE"); ca != "" {
		files := transport.TLSInfo{
			TrustedCAFile: ca, CertFile: os.Getenv("ETCDCTL_CERT_FILE"), KeyFile: os.Getenv("ETCDCTL_KEY_FILE"),
		}
		config.TLS = must(files.ClientConfig())
	}
	return must(clientv3.New(config))
}

func repeat(step func() error) {
	for range time.Tick(100 * time.Millisecond) {
		if err := step(); err != nil {
			log.Print(err)
		}
	}
}

func increment(client *clientv3.Client) error {
	var next int
	_, err := concurrency.NewSTM(client, func(stm concurrency.STM) error {
		next = must(strconv.Atoi(stm.Get(counter))) + 1
		stm.Put(counter, strconv.Itoa(next))
		return nil
	})
	if err == nil {
		fmt.Println("swapped", next)
		if next%100 >= 80 {
			time.Sleep(time.Second)
		}
	}
	return err
}

// alone writes a key twice, and prints 1 if nobody else wrote it in between, or else 0.
func alone(client *clientv3.Client, key, what string) error {
	first, err := client.Put(ctx, key, "go")
	if err != nil {
		return err
	}
	time.Sleep(20 * time.Millisecond)
	second, err := client.Put(ctx, key, "go", clientv3.WithPrevKV())
	if err != nil {
		return err
	}
	if second.PrevKv.ModRevision == first.Header.Revision {
		fmt.Println(what, 1)
	} else {
		fmt.Println(what, 0)
	}
	return nil
}

func lock(session *concurrency.Session) error {
	mutex := concurrency.NewMutex(session, "/app/lock")
	if err := mutex.Lock(ctx); err != nil {
		return err
	}
	if err := alone(session.Client(), "/app/owner", "locked"); err != nil {
		return err
	}
	return mutex.Unlock(ctx)
}

func lead(session *concurrency.Session) error {
	election := concurrency.NewElection(session, "/app/election")
	if err := election.Campaign(ctx, "go"); err != nil {
		return err
	}
	if err := alone(session.Client(), "/app/leader", "elected"); err != nil {
		return err
	}
	return election.Resign(ctx)
}

func main() {
	puts := flag.Bool("put", false, "only put one key, again and again")
	announced := flag.String("announce", "", "only keep this key alive")
	resolved := flag.String("resolve", "", "only print the addresses that the gRPC resolver finds for this service")
	watched := flag.String("watch", "", "only print the events of this key")
	rejectOld := flag.Bool("reject-old", false, "only connect with RejectOldCluster, and read one key")
	sync := flag.Duration("sync", 0, "take the endpoints from the list of members this often")
	flag.Parse()
	client := connect(*rejectOld, *sync)
	switch {
	case *rejectOld:
		fmt.Println("read", must(client.Get(ctx, "a")).Count)
	case *puts:
		putSteadily(client)
	case *announced != "":
		announce(client, *announced)
	case *resolved != "":
		resolve(client, *resolved)
	case *watched != "":
		watch(client, *watched)
	default:
		useRecipes(client)
	}
}

func useRecipes(client *clientv3.Client) {
	session := must(concurrency.NewSession(client, concurrency.WithTTL(15)))
	rival := must(concurrency.NewSession(client, concurrency.WithTTL(15)))
	must(client.Put(ctx, "/app/alive/go", "1", clientv3.WithLease(session.Lease())))
	go repeat(func() error { return increment(client) })
	go repeat(func() error { return lock(session) })
	go repeat(func() error { return lead(session) })
	go repeat(func() error { return lead(rival) })
	watch(client, counter, clientv3.WithRev(1))
}

func watch(client *clientv3.Client, key string, options ...clientv3.OpOption) {
	for response := range client.Watch(ctx, key, options...) {
		if len(must(response.Events, response.Err())) == 0 {
			log.Fatal("a response has no events")
		}
		for _, event := range response.Events {
			fmt.Println("event", string(event.Kv.Value))
		}
	}
	log.Fatal("the watch has ended")
}
