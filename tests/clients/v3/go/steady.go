package main

import (
	"context"
	"fmt"
	"log"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/naming/endpoints"
)

// putSteadily prints "put 1" after each put that succeeds, and "put 0" after each other one.
func putSteadily(client *clientv3.Client) {
	for range time.Tick(10 * time.Millisecond) {
		limited, cancel := context.WithTimeout(ctx, 10*time.Second)
		_, err := client.Put(limited, "/app/steady", "go")
		cancel()
		if err == nil {
			fmt.Println("put 1")
		} else {
			log.Print(err)
			fmt.Println("put 0")
		}
	}
}

// announce writes a key once, with a lease of 5 seconds, and keeps the lease alive.
func announce(client *clientv3.Client, key string) {
	lease := must(client.Grant(ctx, 5)).ID
	must(client.Put(ctx, key, "go", clientv3.WithLease(lease)))
	// The library stops after a TTL without a response, although the lease may still exist.
	repeat(func() error {
		for range must(client.KeepAlive(ctx, lease)) {
			fmt.Println("renewed 1")
		}
		return fmt.Errorf("the renewals of %s have stopped", key)
	})
}

// resolve reads the channel that feeds etcd's gRPC resolver. It closes for good if its watch is compacted.
func resolve(client *clientv3.Client, service string) {
	for updates := range must(must(endpoints.NewManager(client, service)).NewWatchChannel(ctx)) {
		for _, update := range updates {
			fmt.Println("address", update.Endpoint.Addr)
		}
	}
	log.Fatal("the resolver has stopped")
}
