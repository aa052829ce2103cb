package main

// The main job of Quorate, beside any scenario: machines announce themselves, and others find them.

import (
	"context"
	"fmt"
	"io"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	etcd "go.etcd.io/etcd/client/v3"
)

const serviceTTL = 10

func (c *cluster) hasServices() bool { return c.number("services", 0) != 0 }

// newToken starts a discovery service on the host of the clients.
func (c *cluster) newToken() string {
	service := exec.Command(c.program, "--data-dir", filepath.Join(c.data, "discovery"),
		"--listen-client-urls", url(clients, clientPort), "--advertise-client-urls", url(clients, clientPort))
	c.on(clients, func() { check(service.Start()) })
	waitFor(30, func() bool { return status("GET", clients, "/health") == 200 })
	response := must(web.Get(fmt.Sprint(url(clients, clientPort), "/new?size=", len(c.members))))
	defer response.Body.Close()
	return strings.TrimSpace(string(must(io.ReadAll(response.Body))))
}

// etcdctl runs the tool for v2 that is beside the server. It asks `first` before the other members.
func (c *cluster) etcdctl(first int, args ...string) (string, error) {
	var endpoints []string
	for at := range c.members {
		endpoints = append(endpoints, url((first-1+at)%len(c.members)+1, clientPort))
	}
	args = append([]string{"--no-sync", "--endpoints", strings.Join(endpoints, ",")}, args...)
	output, err := exec.Command(filepath.Join(filepath.Dir(c.program), "etcdctl"), args...).Output()
	return string(output), err
}

func (c *cluster) announce(host int, name string) error {
	_, err := c.etcdctl(host, "set", "--ttl", fmt.Sprint(serviceTTL), "/services/"+name, "up")
	return err
}

// withServices runs a scenario while each member has a v2 and a v3 service that are renewed. Two more are abandoned.
func (c *cluster) withServices(scenario func(*cluster)) {
	d, began, all := newDiary(), time.Now(), connect(c.members...)
	go func() {
		for response := range all.Watch(always, "/services/", etcd.WithPrefix(), etcd.WithFilterPut(), etcd.WithRev(1)) {
			for _, event := range response.Events {
				d.note("expired " + filepath.Base(string(event.Kv.Key)))
			}
		}
		d.note("the watch ended")
	}()
	for _, host := range c.members {
		client := connect(host)
		<-must(client.KeepAlive(always, leased(client, fmt.Sprint("/services/renewed-v3-", host), serviceTTL)))
		client.SetEndpoints(all.Endpoints()...)
		name := fmt.Sprint("renewed-v2-", host)
		check(c.announce(host, name))
		go func() {
			for range time.Tick(serviceTTL * time.Second / 3) {
				d.add("announcement", time.Now(), c.announce(host, name) == nil)
			}
		}()
	}
	for _, host := range c.members {
		go d.probe("look-up", 1, func(context.Context) error {
			found, err := c.etcdctl(host, "ls", "/services")
			if err == nil && strings.Count(found, "renewed") != 2*len(c.members) {
				d.note("a look-up lacks a service")
			}
			return err
		})
	}
	abandoned := time.Now()
	leased(all, "/services/abandoned-v3", serviceTTL)
	check(c.announce(1, "abandoned-v2"))
	scenario(c)
	time.Sleep(seconds(2*serviceTTL - since(abandoned)))

	d.Lock() // for good: the clients end with the process
	result := object{}
	for _, name := range []string{"abandoned-v2", "abandoned-v3"} {
		late := d.first["expired "+name].Sub(abandoned).Seconds() - serviceTTL
		c.expect(late >= 0 && late < serviceTTL, "%s did not expire on time", name)
		result[name+"_late_s"] = round(max(late, -1))
		delete(d.first, "expired "+name)
	}
	for problem := range d.first {
		c.expect(false, "services: %s", problem)
	}
	for _, name := range []string{"announcement", "look-up"} {
		share, _ := d.share(name, began, time.Now())
		c.expect(share >= 90, "only %d %% of the %ss succeed", share, name)
		result[name+"_pct"] = share
	}
	c.result["services"] = result
}
