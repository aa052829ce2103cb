package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"go.etcd.io/etcd/tests/v3/robustness/client"
	"go.etcd.io/etcd/tests/v3/robustness/identity"
	"go.etcd.io/etcd/tests/v3/robustness/traffic"
	"go.uber.org/zap"
	"golang.org/x/time/rate"
)

const (
	// A round that takes longer has failed. Most take a few seconds.
	roundTimeout = 3 * time.Minute
	// The traffic lasts for this many writes before the fault, and again after it. A busy machine stops earlier.
	writesAroundFault    = 100
	writesAroundFaultMin = 10
	timeAroundFault      = 3 * time.Second
	requestsPerSecond    = 400
)

// record runs one round, and returns what the clients have seen, also after an error.
func record(c *cluster, fault fault, workload workload) (h history, err error) {
	ctx, cancel := context.WithTimeout(context.Background(), roundTimeout)
	r := &recorder{cluster: c, clients: client.NewSet(identity.NewIDProvider(), time.Now()), reached: map[*member]int64{}}
	defer func() {
		cancel()
		r.watchers.Wait()
		r.traffic.Wait()
		h = history{reports: r.clients.Reports(), uniqueRevisions: workload.ExpectUniqueRevision()}
		err = errors.Join(err, c.destroy())
	}()
	if fault.needsRelay {
		for _, m := range c.members {
			if m.relayURL, err = c.relay.add(m); err != nil {
				return h, err
			}
		}
	}
	if err := c.start("new", c.members...); err != nil {
		return h, err
	}
	if err := c.awaitReady(ctx); err != nil {
		return h, err
	}
	return h, r.run(ctx, fault, workload)
}

type recorder struct {
	cluster           *cluster
	clients           *client.ClientSet
	watchers, traffic sync.WaitGroup

	lock    sync.Mutex
	reached map[*member]int64 // the last revision that the watcher of each member has seen
}

func (r *recorder) run(ctx context.Context, fault fault, workload workload) error {
	own, err := r.clients.NewClient(r.cluster.endpoints())
	if err != nil {
		return err
	}
	// The model needs a read that shows the empty store.
	if err := retry(ctx, func(ctx context.Context) error { _, err := own.Get(ctx, "key"); return err }); err != nil {
		return err
	}
	for _, m := range r.cluster.members {
		watcher, err := r.clients.NewClient([]string{m.clientURL()})
		if err != nil {
			return err
		}
		r.watchers.Go(func() { r.watch(ctx, watcher, m) })
	}
	finish := make(chan struct{})
	if err := r.startTraffic(ctx, workload, finish); err != nil {
		return err
	}
	r.traffic.Go(func() { r.compact(ctx, own, finish) })

	if err := r.awaitWrites(ctx); err != nil {
		return fmt.Errorf("before the fault: %w", err)
	}
	victim, err := chooseVictim(ctx, r.cluster)
	if err != nil {
		return err
	}
	if err := fault.inject(ctx, r.cluster, victim); err != nil {
		return err
	}
	if err := r.cluster.awaitReady(ctx); err != nil {
		return err
	}
	if err := r.awaitWrites(ctx); err != nil {
		return fmt.Errorf("after the fault: %w", err)
	}
	close(finish)
	r.traffic.Wait()

	// The watchers are complete when they have seen a last write.
	var last int64
	err = retry(ctx, func(ctx context.Context) error {
		response, err := own.Put(ctx, "last", fmt.Sprint(r.clients.IdentityProvider().NewRequestID()))
		if err == nil {
			last = response.Header.Revision
		}
		return err
	})
	if err != nil {
		return fmt.Errorf("the last write: %w", err)
	}
	if err := r.awaitRevision(ctx, last); err != nil {
		return err
	}
	return r.cluster.compareHashes(ctx, last)
}

func (r *recorder) startTraffic(ctx context.Context, workload workload, finish <-chan struct{}) error {
	limiter := rate.NewLimiter(requestsPerSecond, requestsPerSecond/10)
	keys, objects := traffic.NewKeyStore(10, "key"), traffic.NewKubernetesStorage()
	endpoints, profile := r.cluster.endpoints(), traffic.KeyValueMedium
	return errors.Join(
		traffic.SimulateKeyValueTraffic(ctx, &r.traffic, &profile, endpoints, r.clients, workload, traffic.RunTrafficLoopParam{
			QPSLimiter:                         limiter,
			IDs:                                r.clients.IdentityProvider(),
			LeaseIDStorage:                     identity.NewLeaseIDStorage(),
			NonUniqueRequestConcurrencyLimiter: traffic.NewConcurrencyLimiter(profile.MaxNonUniqueRequestConcurrency),
			KeyStore:                           keys,
			Storage:                            objects,
			Finish:                             finish,
		}),
		traffic.SimulateWatchTraffic(ctx, &r.traffic, &traffic.WatchDefault, endpoints, r.clients, workload, traffic.RunWatchLoopParam{
			Config:     traffic.WatchDefault,
			QPSLimiter: limiter,
			KeyStore:   keys,
			Storage:    objects,
			Finish:     finish,
			Logger:     zap.NewNop(),
		}))
}

// watch follows all keys on one member.
func (r *recorder) watch(ctx context.Context, watcher *client.RecordingClient, m *member) {
	for next := int64(2); sleep(ctx, 10*time.Millisecond); {
		for response := range watcher.Watch(ctx, "", next, true, true, false) {
			next = max(next, response.CompactRevision)
			if count := len(response.Events); count > 0 {
				next = response.Events[count-1].Kv.ModRevision + 1
				r.lock.Lock()
				r.reached[m] = next - 1
				r.lock.Unlock()
			}
		}
	}
}

// newest returns the last revision that any watcher has seen.
func (r *recorder) newest() (revision int64) {
	r.lock.Lock()
	defer r.lock.Unlock()
	for _, reached := range r.reached {
		revision = max(revision, reached)
	}
	return revision
}

func (r *recorder) awaitWrites(ctx context.Context) error {
	start := r.newest()
	limited, cancel := context.WithTimeout(ctx, timeAroundFault)
	defer cancel()
	r.awaitRevision(limited, start+writesAroundFault)
	return r.awaitRevision(ctx, start+writesAroundFaultMin)
}

// awaitRevision waits until the watchers of all members have seen a revision.
func (r *recorder) awaitRevision(ctx context.Context, revision int64) error {
	return retry(ctx, func(context.Context) error {
		r.lock.Lock()
		defer r.lock.Unlock()
		for _, m := range r.cluster.members {
			if r.reached[m] < revision {
				return fmt.Errorf("the watcher of %s has only reached revision %d of %d", m.name, r.reached[m], revision)
			}
		}
		return nil
	})
}

// compact replaces etcd's loop of compactions, because the order of the writes must follow from the events.
// It drops only revisions that some watcher has seen.
func (r *recorder) compact(ctx context.Context, own *client.RecordingClient, finish <-chan struct{}) {
	for sleep(ctx, 300*time.Millisecond) {
		select {
		case <-finish:
			return
		default:
		}
		revision := max(1, r.newest()-rand.Int64N(50))
		// The checker assumes that a failed compaction had no effect, unless it is in the log or was repeated.
		retry(ctx, func(ctx context.Context) error {
			if _, err := own.Compact(ctx, revision); !errors.Is(err, rpctypes.ErrCompacted) {
				return err
			}
			return nil
		})
	}
}
