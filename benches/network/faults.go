package main

// Scenarios with a fault, and the clients that observe each member meanwhile.

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	etcd "go.etcd.io/etcd/client/v3"
)

// inject keeps a fault up for `duration` seconds. It returns the members that cannot be expected to serve.
func (c *cluster) inject(duration float64) (excused []int) {
	began, all := time.Now(), c.members
	leader, first := all[:1], all[1:2]
	victim := []int{all[int(c.number("at", 0))]}
	alternate := func(down, up func()) {
		for since(began) < duration {
			down()
			time.Sleep(seconds(c.number("down", 1.5)))
			up()
			time.Sleep(seconds(c.number("up", 1.5)))
		}
	}
	excused = victim
	switch how := c.settings["how"]; how {
	case "none":
		excused = nil
	case "vanish":
		c.between(victim, append([]int{clients}, all...), cut)
	case "isolate":
		c.between(victim, all, cut)
	case "deaf":
		c.oneWay(all, victim, cut)
	case "mute":
		c.oneWay(victim, all, cut)
	case "link":
		c.between(leader, first, cut)
		excused = nil
	case "firewall-in", "firewall-out": // a member restarts behind a firewall that blocks one direction of connecting
		c.kill(victim[0])
		time.Sleep(500 * time.Millisecond)
		if how == "firewall-in" {
			c.oneWay(all, victim, firewall)
		} else {
			c.oneWay(victim, all, firewall)
		}
		c.start(victim[0])
		excused = nil
	case "star": // only the links of the first follower work
		others := slices.Concat(leader, all[2:])
		c.between(others, others, cut)
		excused = nil
	case "stale-star": // the same, but its log is old, and the leader is gone
		c.between(first, all, cut)
		time.Sleep(600 * time.Millisecond)
		c.between(all, all, cut)
		c.between(first, all[2:], mend)
	case "flap":
		alternate(func() { c.between(victim, all, cut) }, c.heal)
	case "slow":
		c.between(victim, all, path(c.number("link-rtt", 2), c.number("link-mbit", 0), c.number("link-loss", 0)))
	case "throttle":
		alternate(func() { c.signal(victim[0], syscall.SIGSTOP) }, func() { c.signal(victim[0], syscall.SIGCONT) })
	case "bulk": // one client writes large values as fast as the links allow
		before := c.mibSent(all[0], all[2])
		writer := put(connect(victim[0]), "bulk", int(c.number("kib", 100))<<10)
		written := c.record("bulk", load(int(c.number("clients", 64)), duration, 0, 2000, writer))
		copies := (c.mibSent(all[0], all[2]) - before) * 1024 / max(written.PerSecond*since(began)*c.number("kib", 100), 1)
		c.result["bulk_copies"] = round(copies)
		c.expect(copies < 1.5, "each acknowledged byte was replicated %.1f times", copies)
		excused = nil
	default:
		panic("unknown fault " + how)
	}
	time.Sleep(seconds(duration - since(began)))
	return
}

type sample struct {
	sent, done time.Time
	ok         bool
}

type diary struct {
	sync.Mutex
	samples map[string][]sample
	first   map[string]time.Time
}

func newDiary() *diary {
	return &diary{samples: map[string][]sample{}, first: map[string]time.Time{}}
}

func (d *diary) add(name string, sent time.Time, ok bool) {
	d.Lock()
	defer d.Unlock()
	d.samples[name] = append(d.samples[name], sample{sent, time.Now(), ok})
}

func (d *diary) note(name string) {
	d.Lock()
	defer d.Unlock()
	if d.first[name].IsZero() {
		d.first[name] = time.Now()
	}
}

// probe calls f at an interval, without waiting for earlier calls.
func (d *diary) probe(name string, interval float64, f call) {
	for range time.Tick(seconds(interval)) {
		go func() { sent := time.Now(); d.add(name, sent, within(5, f) == nil) }()
	}
}

// share returns the per cent of successes among the calls that began in a period, and their median in ms.
func (d *diary) share(name string, from, to time.Time) (int, float64) {
	count, times := 0, []float64{}
	for _, s := range d.samples[name] {
		if s.sent.After(from) && s.sent.Before(to) {
			if count++; s.ok {
				times = append(times, s.done.Sub(s.sent).Seconds()*1000)
			}
		}
	}
	return 100 * len(times) / max(count, 1), quantile(times, 0.5)
}

// gap returns the longest time without a success in a period.
func (d *diary) gap(name string, from, to time.Time) float64 {
	var longest time.Duration
	for _, s := range d.samples[name] {
		if s.ok && s.done.After(from) && s.done.Before(to) {
			longest, from = max(longest, s.done.Sub(from)), s.done
		}
	}
	return round(max(longest, to.Sub(from)).Seconds())
}

func (d *diary) watch(ctx context.Context, name string, client *etcd.Client) {
	for response := range client.Watch(ctx, "seen/", etcd.WithPrefix()) {
		for _, event := range response.Events {
			d.add(name, time.Now(), true)
			if event.Type == etcd.EventTypeDelete {
				d.note("expired " + strings.TrimPrefix(string(event.Kv.Key), "seen/"))
			}
		}
	}
	d.note("ended " + name)
}

func (c *cluster) observe(d *diary, host int, ttl float64) {
	client, role := c.pinned[host], c.role(host)
	go d.probe(role+" put", 0.2, put(client, "seen/"+role, 100))
	go d.probe(role+" get", 0.2, get(client, "key"))
	for _, page := range []string{"/health", "/readyz"} {
		go d.probe(role+" "+page, 0.5, func(context.Context) error {
			if status("GET", host, page) != 200 {
				return errors.New("unhealthy")
			}
			return nil
		})
	}
	go d.watch(always, role+" watch", client)
	go d.watch(etcd.WithRequireLeader(always), role+" watch that requires a leader", client)
	must(client.KeepAlive(always, leased(client, "seen/pinned "+role, ttl)))

	// An ordinary client that knows all members, and whose streams happen to be on this one.
	ordinary := connect(host)
	<-must(ordinary.KeepAlive(always, leased(ordinary, "seen/ordinary "+role, ttl)))
	go d.watch(always, role+" ordinary watch", ordinary)
	time.Sleep(300 * time.Millisecond)
	var endpoints []string
	for _, member := range c.members {
		endpoints = append(endpoints, url(member, clientPort))
	}
	ordinary.SetEndpoints(endpoints...)

	// Careful clients, which go to the next member after two seconds without an answer.
	careful := func(renewAt func(int) bool) {
		for at := host; ; time.Sleep(seconds(ttl / 3)) {
			for ; !renewAt(at); time.Sleep(100 * time.Millisecond) {
				at = at%len(c.members) + 1
			}
		}
	}
	lease := leased(client, "seen/careful "+role, ttl)
	go careful(func(at int) bool { return within(2, renew(c.pinned[at], lease)) == nil })
	if key := fmt.Sprintf("/v2/keys/%s?ttl=%.0f", role, ttl); status("PUT", host, key) == 201 {
		go func() {
			patient := http.Client{Transport: web.Transport}
			if response, err := patient.Get(url(host, clientPort) + "/v2/keys/never?wait=true"); err == nil {
				io.Copy(io.Discard, response.Body)
			}
			d.note("ended " + role + " v2 watch")
		}()
		go careful(func(at int) bool {
			code := status("PUT", at, key+"&refresh=true&prevExist=true")
			if code == 404 {
				d.note("expired careful v2 " + role)
			}
			return code == 200
		})
	}
}

func fault(c *cluster) {
	d := newDiary()
	duration, ttl := c.number("seconds", 22), c.number("ttl", 10)
	var group sync.WaitGroup
	for _, host := range c.members {
		group.Go(func() { c.observe(d, host, ttl) })
	}
	group.Wait()
	_, termBefore := c.leader()
	granted := time.Now()
	leased(c.pinned[c.members[0]], "seen/abandoned", 8)
	time.Sleep(seconds(c.number("after", 2)))

	began := time.Now()
	if rate := c.number("load-mbit", 0); rate > 0 { // steady writes at the last follower
		go d.probe("load", 0.1, put(connect(c.members[len(c.members)-1]), "load", int(rate*12500)))
	}
	excused := c.inject(duration)
	c.heal()
	healed, back := time.Now(), make([]float64, len(c.members))
	for at, host := range c.members {
		group.Go(func() {
			back[at] = waitFor(60, func() bool {
				client := connect(host)
				defer client.Close()
				return within(0.5+c.number("rtt", 2)/200, put(client, "key", 1)) == nil
			})
		})
	}
	group.Wait()
	time.Sleep(3 * time.Second)
	_, termAfter := c.leader()

	d.Lock() // for good: the observers end with the process
	events := map[string]float64{}
	for name, at := range d.first {
		events[name] = round(at.Sub(began).Seconds())
		c.expect(!strings.HasPrefix(name, "expired careful") && !strings.HasPrefix(name, "expired ordinary") ||
			c.settings["how"] == "vanish" && name == "expired ordinary "+c.role(excused[0]), "%s", name)
	}
	delete(events, "expired abandoned")
	c.result["events_s"], c.result["new_terms"] = events, termAfter-termBefore
	late := d.first["expired abandoned"].Sub(granted).Seconds() - 8
	if c.result["abandoned_late_s"] = round(late); d.first["expired abandoned"].IsZero() {
		c.result["abandoned_late_s"] = "not yet"
	}
	c.expect(late >= 0 && late < 5, "the abandoned lease did not expire on time")
	// Shares leave out the first seconds, and the calls that the repair could rescue.
	from, to := began.Add(5*time.Second), healed.Add(-5*time.Second)
	for at, host := range c.members {
		role := c.role(host)
		puts, putMs := d.share(role+" put", from, to)
		gets, getMs := d.share(role+" get", from, to)
		health, _ := d.share(role+" /health", from, to)
		ready, _ := d.share(role+" /readyz", from, to)
		silence := d.gap(role+" ordinary watch", began, healed)
		c.result[role] = object{"put_pct": puts, "put_ms": putMs, "get_pct": gets, "get_ms": getMs, "health_pct": health,
			"readyz_pct": ready, "put_gap_s": d.gap(role+" put", began, healed), "watch_gap_s": silence, "back_s": back[at]}
		if !slices.Contains(excused, host) {
			c.expect(min(puts, gets) >= 95, "%s serves %d %% of puts and %d %% of gets", role, puts, gets)
			c.expect(d.first["expired pinned "+role].IsZero(), "%s: a lease that is renewed there expired", role)
			c.expect(putMs <= c.number("put-ms-max", 5000), "%s: a put takes %.0f ms", role, putMs)
		}
		c.expect(silence < 10 || c.settings["how"] == "vanish" && host == excused[0], "%s: a watch is silent for %.0f s", role, silence)
		c.expect(min(puts, gets) > 10 || max(health, ready) < 50, "%s reports health, but does not serve", role)
		c.expect(back[at] >= 0 && back[at] < 5, "%s is not back 5 s after the repair", role)
	}
}
