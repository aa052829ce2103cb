package main

// How many services the members keep alive, and at what cost. The fleet grows in steps until it loses a service.

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	etcd "go.etcd.io/etcd/client/v3"
)

// A step fails if its new services are not registered in this time, in seconds.
const growthMax = 120

// A fleet registers services, and renews each of them after a third of its TTL.
type fleet interface {
	// grow registers the services up to this number, until the context ends. It returns how many there are.
	grow(ctx context.Context, size int) int
	renewals() int64
	// refusals counts the registrations that have failed with `too many requests`.
	refusals() int64
	// lost counts the registered services that have expired.
	lost() int
}

type step struct {
	Size       int     `json:"size"`
	Registered int     `json:"registered"`
	Growth     float64 `json:"growth_s"`
	Refused    int64   `json:"refused"`
	Lost       int     `json:"lost"`
	Renewals   float64 `json:"renewals_per_s"`
	Members    float64 `json:"members_cpu_pct"`
	Generator  float64 `json:"generator_cpu_pct"`
	Micros     float64 `json:"us_per_renewal"`
	Written    float64 `json:"disk_bytes_per_renewal"`
	Memory     float64 `json:"memory_bytes_per_service"`
	Puts       figures `json:"other_puts"`
	Late       float64 `json:"abandoned_late_s"`
	Pause      float64 `json:"generator_pause_s"`
}

// usage is what the members together, and this process, have used so far.
type usage struct {
	at                                  time.Time
	members, generator, written, memory float64
}

func (c *cluster) usage() usage {
	now := usage{at: time.Now(), generator: processorSeconds(os.Getpid())}
	for _, process := range c.processes {
		pid := process.Process.Pid
		now.members += processorSeconds(pid)
		now.written += procNumber(pid, "io", "\nwrite_bytes:", 0)
		now.memory += procNumber(pid, "status", "VmRSS:", 0) * 1024
	}
	return now
}

func processorSeconds(pid int) float64 {
	const userTicks, systemTicks, ticksPerSecond = 11, 12, 100
	return (procNumber(pid, "stat", ") ", userTicks) + procNumber(pid, "stat", ") ", systemTicks)) / ticksPerSecond
}

// procNumber reads the word at this position after a label, in a file of /proc.
func procNumber(pid int, file, label string, position int) float64 {
	_, rest, _ := strings.Cut(string(must(os.ReadFile(fmt.Sprint("/proc/", pid, "/", file)))), label)
	return must(strconv.ParseFloat(strings.Fields(rest)[position], 64))
}

func heartbeats(c *cluster) {
	ttl, empty := c.number("ttl", 10), c.usage()
	var services fleet
	if c.settings["client"] == "v2" {
		services = newV2Fleet(c, ttl)
	} else {
		services = newV3Fleet(c, ttl)
	}
	var steps []step
	c.result["largest"] = 0
	sizes, longestPause := strings.Split(c.settings["sizes"], "/"), watchPauses()
	for at, size := range sizes {
		result, growth := step{Size: must(strconv.Atoi(size))}, float64(growthMax)
		began, abandon := time.Now(), keepLease(c.pinned[c.members[1]])
		if rivals := int(c.number("rivals", 0)); rivals > 0 && at == len(sizes)-1 {
			c.crowd(rivals)
			growth = 2 * ttl
		}
		within(growth, func(ctx context.Context) error { result.Registered = services.grow(ctx, result.Size); return nil })
		result.Growth, result.Refused = round(since(began)), services.refusals()
		c.hold(services, abandon, c.number("seconds", 2*ttl), empty, &result)
		result.Pause = longestPause()
		steps = append(steps, result)
		c.result["steps"] = steps
		if result.Lost > 0 || result.Registered < result.Size {
			break
		}
		c.result["largest"] = result.Size
	}
	c.expect(c.result["largest"] != 0, "the smallest fleet is too large")
}

// crowd confines the members to one core, together with this many busy processes. The generator gets another core.
func (c *cluster) crowd(rivals int) {
	confine := func(pid int, core string) {
		// This fails if one of the threads ends meanwhile.
		if waitFor(10, func() bool { return exec.Command("taskset", "-apc", core, strconv.Itoa(pid)).Run() == nil }) < 0 {
			panic("taskset fails")
		}
	}
	for _, process := range c.processes {
		confine(process.Process.Pid, "0")
	}
	confine(os.Getpid(), "1")
	for range rivals {
		check(exec.Command("taskset", "-c", "0", "sh", "-c", "while :; do :; done").Start())
	}
}

// watchPauses returns a function for the longest delay of a timer in this process since its last call, in seconds.
// If that is long, the generator lacks processor time, and its services renew late.
func watchPauses() (longest func() float64) {
	const interval = 50 * time.Millisecond
	var nanos atomic.Int64
	go func() {
		for {
			began := time.Now()
			time.Sleep(interval)
			nanos.Store(max(nanos.Load(), int64(time.Since(began)-interval)))
		}
	}()
	return func() float64 { return round(time.Duration(nanos.Swap(0)).Seconds()) }
}

// hold measures a fleet of constant size. Meanwhile, another client writes, and abandons a lease.
func (c *cluster) hold(services fleet, abandon func(limit float64) float64, duration float64, empty usage, result *step) {
	client := c.pinned[c.members[1]]
	var late sync.WaitGroup
	late.Go(func() { result.Late = abandon(duration) })
	before, renewalsBefore := c.usage(), services.renewals()
	result.Puts = load(1, duration, 0.2, 1e5, put(client, "key", 1))
	after, renewals := c.usage(), float64(max(services.renewals()-renewalsBefore, 1))
	late.Wait()

	elapsed := after.at.Sub(before.at).Seconds()
	result.Lost = services.lost()
	result.Renewals = round(renewals / elapsed)
	result.Members = round(100 * (after.members - before.members) / elapsed)
	result.Generator = round(100 * (after.generator - before.generator) / elapsed)
	result.Micros = round(1e6 * (after.members - before.members) / renewals)
	result.Written = round((after.written - before.written) / renewals)
	result.Memory = round((after.memory - empty.memory) / float64(len(c.members)*max(result.Registered, 1)))
}

// keepLease renews a lease of 8 s until the result is called. That returns how many seconds too late the lease
// ends, or -1 if this is not seen within the limit.
func keepLease(client *etcd.Client) (abandon func(limit float64) float64) {
	const ttl = 8
	lease := leased(client, "abandoned", ttl)
	renewing, stop := context.WithCancel(always)
	answers := must(client.KeepAlive(renewing, lease))
	go func() {
		for range answers {
		}
	}()
	return func(limit float64) float64 {
		stop()
		ctx, cancel := context.WithTimeout(always, seconds(limit))
		defer cancel()
		last, err := client.KeepAliveOnce(ctx, lease)
		renewed := time.Now()
		if err != nil || len((<-client.Watch(ctx, "abandoned", etcd.WithRev(last.Revision+1))).Events) == 0 {
			return -1
		}
		return round(max(since(renewed)-ttl, 0))
	}
}

// counters is what both kinds of fleet count.
type counters struct{ registered, renewed, refused atomic.Int64 }

func (c *counters) renewals() int64 { return c.renewed.Load() }
func (c *counters) refusals() int64 { return c.refused.Load() }

// share is the number of services that one of the machines has in a fleet of this size.
func share(size, machine, machines int) int { return (size + machines - 1 - machine) / machines }

func serviceKey(machine, service int) string {
	return fmt.Sprint("/services/web/", machine, "-", service)
}
