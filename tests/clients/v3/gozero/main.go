// Publishes and discovers services with go-zero. See ../README.md.
package main

import (
	"flag"
	"fmt"
	"log"
	"slices"
	"strings"
	"time"

	"github.com/zeromicro/go-zero/core/discov"
	"github.com/zeromicro/go-zero/core/logx"
)

func main() {
	service := flag.String("service", "", "the key of the service")
	published := flag.String("publish", "", "register this address instead of listing the addresses")
	flag.Parse()
	logx.Disable()
	if *published != "" {
		if err := discov.NewPublisher(flag.Args(), *service, *published).KeepAlive(); err != nil {
			log.Fatal(err)
		}
		fmt.Println("published")
		select {}
	}

	subscriber, err := discov.NewSubscriber(flag.Args(), *service)
	if err != nil {
		log.Fatal(err)
	}
	last := ""
	for range time.Tick(20 * time.Millisecond) {
		line := "addresses " + strings.Join(slices.Sorted(slices.Values(subscriber.Values())), " ")
		if line != last {
			fmt.Println(strings.TrimSpace(line))
			last = line
		}
	}
}
