package main

// A fleet whose services have a lease and a key each. The services of a machine share one client.

import (
	"context"
	"errors"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	etcd "go.etcd.io/etcd/client/v3"
)

// etcd's client sends the keep-alives that are due in this interval.
const keepAliveInterval = 500 * time.Millisecond

// This many services of the fleet register at the same time.
const callers = 720

type v3Fleet struct {
	counters
	ttl      float64
	machines []*v3Machine
	// The machines send keep-alives on a bare gRPC stream, which costs less than `KeepAlive` of etcd's client.
	isBare bool
}

type v3Machine struct {
	client *etcd.Client
	sync.Mutex
	leases []etcd.LeaseID
}

func (m *v3Machine) count() int {
	m.Lock()
	defer m.Unlock()
	return len(m.leases)
}

func newV3Fleet(c *cluster, ttl float64) *v3Fleet {
	f := &v3Fleet{ttl: ttl, isBare: c.settings["client"] == "stream"}
	for range int(c.number("machines", 90)) {
		machine := &v3Machine{client: connect(c.members...)}
		f.machines = append(f.machines, machine)
		if f.isBare {
			go f.renewOnStream(machine)
		}
	}
	return f
}

func (f *v3Fleet) grow(ctx context.Context, size int) int {
	var group sync.WaitGroup
	for at, machine := range f.machines {
		var next atomic.Int64
		next.Store(int64(machine.count()))
		for range max(callers/len(f.machines), 1) {
			group.Go(func() {
				for service := int(next.Add(1)); service <= share(size, at, len(f.machines)) && ctx.Err() == nil; {
					if f.register(machine, serviceKey(at, service)) == nil {
						service = int(next.Add(1))
					} else {
						time.Sleep(50 * time.Millisecond)
					}
				}
			})
		}
	}
	group.Wait()
	return int(f.registered.Load())
}

func (f *v3Fleet) register(machine *v3Machine, key string) error {
	ctx, cancel := context.WithTimeout(always, seconds(f.ttl))
	defer cancel()
	lease, err := machine.client.Grant(ctx, int64(f.ttl))
	if errors.Is(err, rpctypes.ErrTooManyRequests) {
		f.refused.Add(1)
	}
	if err != nil {
		return err
	}
	if _, err := machine.client.Put(ctx, key, "10.0.0.1:80", etcd.WithLease(lease.ID)); err != nil {
		return err
	}
	machine.Lock()
	machine.leases = append(machine.leases, lease.ID)
	machine.Unlock()
	f.registered.Add(1)
	if !f.isBare {
		answers := must(machine.client.KeepAlive(always, lease.ID))
		go func() {
			for range answers {
				f.renewed.Add(1)
			}
		}()
	}
	return nil
}

// renewOnStream sends the keep-alives of a machine in turn, and never waits for their answers.
func (f *v3Fleet) renewOnStream(machine *v3Machine) {
	var stream pb.Lease_LeaseKeepAliveClient
	next, due, last := 0, 0.0, time.Now()
	time.Sleep(rand.N(keepAliveInterval))
	for range time.Tick(keepAliveInterval) {
		if stream == nil {
			if stream = f.openStream(machine); stream == nil {
				continue
			}
		}
		machine.Lock()
		leases := machine.leases
		machine.Unlock()
		count := float64(len(leases))
		due, last = min(due+count*since(last)/(f.ttl/3), count), time.Now()
		for ; due >= 1; due, next = due-1, (next+1)%len(leases) {
			if stream.Send(&pb.LeaseKeepAliveRequest{ID: int64(leases[next])}) != nil {
				stream = nil
				break
			}
		}
	}
}

// openStream returns nil if it fails.
func (f *v3Fleet) openStream(machine *v3Machine) pb.Lease_LeaseKeepAliveClient {
	stream, err := pb.NewLeaseClient(machine.client.ActiveConnection()).LeaseKeepAlive(always)
	if err != nil {
		return nil
	}
	go func() {
		for answer := new(pb.LeaseKeepAliveResponse); stream.RecvMsg(answer) == nil; {
			if answer.TTL > 0 {
				f.renewed.Add(1)
			}
		}
	}()
	return stream
}

// lost counts all services as lost if the cluster does not answer for a minute.
func (f *v3Fleet) lost() int {
	var alive int64
	waitFor(60, func() bool {
		return nil == within(20, func(ctx context.Context) error {
			answer, err := f.machines[0].client.Get(ctx, "/services/", etcd.WithPrefix(), etcd.WithCountOnly())
			if err == nil {
				alive = answer.Count
			}
			return err
		})
	})
	return int(max(f.registered.Load()-alive, 0))
}
