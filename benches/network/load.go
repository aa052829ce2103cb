package main

// Scenarios on a network that stays as it is.

import (
	"context"
	crypto "crypto/rand"
	"fmt"
	"math/rand/v2"
	"os"
	"regexp"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	etcd "go.etcd.io/etcd/client/v3"
)

type call func(context.Context) error

var (
	always        = context.Background()
	statusRequest = &pb.StatusRequest{}
)

func within(limit float64, f call) error {
	ctx, cancel := context.WithTimeout(always, seconds(limit))
	defer cancel()
	return f(ctx)
}

func put(client *etcd.Client, key string, size int) call {
	random := make([]byte, size)
	crypto.Read(random)
	value := string(random)
	return func(ctx context.Context) error { _, err := client.Put(ctx, key, value); return err }
}

func get(client *etcd.Client, key string) call {
	return func(ctx context.Context) error { _, err := client.Get(ctx, key); return err }
}

func renew(client *etcd.Client, lease etcd.LeaseID) call {
	return func(ctx context.Context) error { _, err := client.KeepAliveOnce(ctx, lease); return err }
}

// leased creates a key with a lease of its own.
func leased(client *etcd.Client, key string, ttl float64) etcd.LeaseID {
	lease := must(client.Grant(always, int64(ttl))).ID
	must(client.Put(always, key, "", etcd.WithLease(lease)))
	return lease
}

func quantile(values []float64, q float64) float64 {
	if len(values) == 0 {
		return -1
	}
	slices.Sort(values)
	return round(values[int(q*float64(len(values)-1)+0.5)])
}

type figures struct {
	PerSecond float64 `json:"per_s"`
	Min       float64 `json:"min_ms"`
	P50       float64 `json:"p50_ms"`
	P99       float64 `json:"p99_ms"`
	Errors    int     `json:"errors"`
	Error     string  `json:"error,omitempty"`
}

// load repeats f until the time or the count is used up. Workers pause at random for up to `pause` seconds.
func load(workers int, duration, pause float64, count int64, f call) (result figures) {
	var lock sync.Mutex
	var group sync.WaitGroup
	var times []float64
	began := time.Now()
	for range workers {
		group.Go(func() {
			for since(began) < duration && atomic.AddInt64(&count, -1) >= 0 {
				time.Sleep(seconds(pause * rand.Float64()))
				sent := time.Now()
				err := within(8, f)
				lock.Lock()
				if err == nil {
					times = append(times, since(sent)*1000)
				} else {
					result.Errors, result.Error = result.Errors+1, err.Error()
				}
				lock.Unlock()
				if err != nil {
					time.Sleep(50 * time.Millisecond)
				}
			}
		})
	}
	group.Wait()
	result.PerSecond = round(float64(len(times)) / since(began))
	result.Min, result.P50, result.P99 = quantile(times, 0), quantile(times, 0.5), quantile(times, 0.99)
	return
}

func (c *cluster) record(name string, f figures) figures {
	c.result[name] = f
	c.expect(f.Errors == 0, "%s: %d errors", name, f.Errors)
	return f
}

// speed measures small requests at the leader and at a follower, which may be `far` ms from the others.
func speed(c *cluster) {
	duration, rtt := c.number("seconds", 2), c.number("rtt", 2)
	if far := c.number("far", 0); far > 0 {
		c.between(c.members[1:2], c.members, path(far, 0, 0))
		time.Sleep(2 * time.Second)
	}
	for _, host := range c.members[:2] {
		client, role := c.pinned[host], c.role(host)
		lease := leased(client, "leased", 600)
		for _, workers := range slices.Compact([]int{1, int(c.number("clients", 64))}) {
			for at, f := range []call{put(client, "key", 100), get(client, "key"), renew(client, lease)} {
				name := fmt.Sprint(role, " ", []string{"put", "get", "renew"}[at], " x", workers)
				c.record(name, load(workers, duration, 0, 1e5, f))
			}
		}
		if c.number("clients", 64) > 1 { // reads that arrive independently of each other
			c.record(role+" get scattered", load(32, duration, max(rtt, 20)/250, 1e5, get(client, "key")))
		}
		for _, page := range []string{"/health", "/readyz", "/v2/keys/"} {
			c.result[role+" "+page] = status("GET", host, page)
		}
	}
}

// large measures large values. TCP gets time to open its window first.
func large(c *cluster) {
	size, duration := int(c.number("kib", 100))<<10, c.number("seconds", 4)
	client, budget := c.pinned[c.members[int(c.number("at", 0))]], int64(40<<20/size)
	for _, workers := range slices.Compact([]int{1, int(c.number("clients", 64))}) {
		for at, f := range []call{put(client, "key", size), get(client, "key")} {
			name := fmt.Sprint([]string{"put", "get"}[at], " x", workers)
			load(workers, duration, 0, min(budget/2, int64(8*workers)), f)
			measured := c.record(name, load(workers, duration, 0, min(budget, int64(16*workers)), f))
			if rtt := c.number("client-rtt", 0); rtt > 0 && workers == 1 {
				c.expect(measured.Min < 3*rtt, "%s takes at least %.1f round trips", name, measured.Min/rtt)
			}
		}
	}
}

// lists measures small calls and events while other callers on the same connection list `mib` MiB.
func lists(c *cluster) {
	const valueBytes = 64 << 10
	client, duration := c.pinned[c.members[0]], c.number("seconds", 15)
	var next atomic.Int64
	c.record("fill", load(8, 120, 0, int64(c.number("mib", 4)*(1<<20))/valueBytes, func(ctx context.Context) error {
		return put(client, fmt.Sprint("list/", next.Add(1)), valueBytes)(ctx)
	}))
	lease, events, writer := leased(client, "leased", 600), client.Watch(always, "watched"), c.pinned[c.members[1]]
	list := func(context.Context) error { _, err := client.Get(always, "list/", etcd.WithPrefix()); return err }
	event := func(ctx context.Context) error {
		if err := put(writer, "watched", 100)(ctx); err != nil {
			return err
		}
		response := <-events
		return response.Err()
	}
	var listed, renewed, watched figures
	var group sync.WaitGroup
	group.Go(func() { listed = load(int(c.number("clients", 10)), duration, 0, 1e5, list) })
	group.Go(func() { renewed = load(1, duration, 0.1, 1e5, renew(client, lease)) })
	group.Go(func() { watched = load(1, duration, 0.1, 1e5, event) })
	group.Wait()
	c.record("list", listed)
	c.record("renew", renewed)
	c.record("event", watched)
}

// leases lets one client, and so one stream, keep many leases alive.
func leases(c *cluster) {
	client, count, ttl := c.pinned[c.members[int(c.number("at", 0))]], int64(c.number("count", 3000)), c.number("ttl", 5)
	var ended atomic.Int64
	c.record("grant", load(int(max(100, count/20)), 60, 0, count, func(ctx context.Context) error {
		lease, err := client.Grant(ctx, int64(ttl))
		if err == nil {
			go func() {
				for range must(client.KeepAlive(always, lease.ID)) {
				}
				ended.Add(1)
			}()
		}
		return err
	}))
	time.Sleep(seconds(4 * ttl))
	c.result["lost"] = ended.Load()
	c.result["left on the server"] = len(must(client.Leases(always)).Leases)
	c.expect(ended.Load() == 0, "%d of %d renewed leases were lost", ended.Load(), count)
}

// catchUp lets a follower miss `mib` MiB, and brings it back over a far or thin link.
func catchUp(c *cluster) {
	leader, follower := c.members[0], c.members[1]
	mib, size, mbit := c.number("mib", 40), int(c.number("kib", 100))<<10, c.number("link-mbit", 0)
	c.kill(follower)
	time.Sleep(seconds(c.number("away", 0)))
	var next atomic.Int64
	c.record("fill", load(8, 120, 0, int64(mib*(1<<20))/int64(size), func(ctx context.Context) error {
		return put(c.pinned[leader], fmt.Sprint("fill/", next.Add(1)), size)(ctx)
	}))
	time.Sleep(seconds(c.number("away", 0)))
	revision := must(c.pinned[leader].Put(always, "key", "")).Header.Revision
	c.between(c.members[1:2], c.members, path(c.number("link-rtt", 40), mbit, c.number("link-loss", 0)))
	before, limit := c.mibSent(leader, follower), 20.0
	if mbit > 0 {
		c.result["floor_s"] = round(mib * 8.39 / mbit)
		limit += 2 * mib * 8.39 / mbit
	}
	limit = c.number("seconds", limit)
	c.start(follower)
	go load(1, limit, 0.2, 1e4, put(c.pinned[leader], "key", 100))
	took := waitFor(limit, func() (done bool) {
		client := connect(follower)
		defer client.Close()
		within(0.5, func(ctx context.Context) error {
			answer, err := client.Get(ctx, "key", etcd.WithSerializable())
			done = err == nil && answer.Header.Revision >= revision
			return err
		})
		return
	})
	c.result["caught_up_s"], c.result["mib_sent"] = took, round(c.mibSent(leader, follower)-before)
	c.result["snapshot"] = regexp.MustCompile(`(sending|sent|send)[a-z ]* snapshot`).Match(must(os.ReadFile(c.logOf(leader))))
	c.expect(took >= 0, "not caught up after %.0f s", limit)
}

// failover ends the leader several times, and measures the time until a new write succeeds.
func failover(c *cluster) {
	var pauses []float64
	for range int(c.number("times", 7)) {
		leader, _ := c.leader()
		client := connect(leader%len(c.members) + 1)
		check(within(10, put(client, "key", 1)))
		time.Sleep(seconds(0.3 + rand.Float64()/5))
		if c.settings["how"] != "kill" {
			c.between([]int{leader}, c.members, cut)
		}
		began := time.Now()
		c.kill(leader)
		ctx, done := context.WithTimeout(always, 30*time.Second)
		for ; ctx.Err() == nil; time.Sleep(25 * time.Millisecond) {
			go func() {
				if put(client, "key", 1)(ctx) == nil {
					done()
				}
			}()
		}
		pauses = append(pauses, round(since(began)))
		done()
		client.Close()
		c.heal()
		c.start(leader)
		waitFor(30, func() bool { return within(3, put(c.pinned[leader], "key", 1)) == nil })
		time.Sleep(seconds(2 + c.number("rtt", 2)/100))
	}
	c.result["median_s"], c.result["pauses_s"] = quantile(pauses, 0.5), pauses
	c.expect(quantile(pauses, 0.5) < 2+c.number("rtt", 2)/200, "the median is above two election timeouts and five round trips")
}
