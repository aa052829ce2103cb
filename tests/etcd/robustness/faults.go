package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"syscall"
	"time"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// Four election timeouts, so that the other members elect a leader and go on.
const faultDuration = 2 * time.Second

// A fault harms the cluster, and then repairs it.
type fault struct {
	name   string
	inject func(ctx context.Context, c *cluster, victim *member) error
	// The other faults need direct connections, so that ports refuse them and routes cut them.
	needsRelay bool
	// The number of members beyond three.
	spares int
}

var faults = []fault{
	{name: "kill", inject: kill},
	{name: "pause", inject: pause},
	{name: "partition", inject: partition},
	{name: "replace", inject: replace},
	{name: "slow-disk", inject: slowDisk},
	{name: "kill-all", inject: killAll},
	{name: "bridge", inject: bridge},
	{name: "delay", inject: delay, needsRelay: true},
	{name: "far-leader", inject: farLeader, needsRelay: true},
	{name: "votes", inject: moveVotes, spares: 1},
}

// chooseVictim returns the leader in two of three cases.
func chooseVictim(ctx context.Context, c *cluster) (*member, error) {
	if rand.N(2) == 0 {
		return c.leader(ctx)
	}
	return c.members[rand.N(len(c.members))], nil
}

func kill(ctx context.Context, c *cluster, victim *member) error {
	if err := victim.kill(); err != nil {
		return err
	}
	sleep(ctx, faultDuration)
	return c.start("existing", victim)
}

func killAll(_ context.Context, c *cluster, _ *member) error {
	if err := c.kill(); err != nil {
		return err
	}
	return c.start("existing", c.members...)
}

func pause(ctx context.Context, _ *cluster, victim *member) error {
	if err := victim.process.Signal(syscall.SIGSTOP); err != nil {
		return err
	}
	sleep(ctx, faultDuration)
	return victim.process.Signal(syscall.SIGCONT)
}

// partition cuts the victim off from the other members. Its clients still reach it.
func partition(ctx context.Context, c *cluster, victim *member) error {
	return cut(ctx, victim, c.others(victim))
}

// bridge cuts one link, so that only the third member reaches both others.
func bridge(ctx context.Context, c *cluster, victim *member) error {
	return cut(ctx, victim, c.others(victim)[:1])
}

func cut(ctx context.Context, victim *member, others []*member) error {
	if err := changeRoutes("add", victim, others); err != nil {
		return err
	}
	sleep(ctx, faultDuration)
	return changeRoutes("delete", victim, others)
}

// changeRoutes adds or deletes the routes that drop all packets between the victim and the others.
func changeRoutes(verb string, victim *member, others []*member) (err error) {
	for _, other := range others {
		err = errors.Join(err,
			execute("ip", "-n", victim.name, "route", verb, "blackhole", other.host),
			execute("ip", "-n", other.name, "route", verb, "blackhole", victim.host))
	}
	return err
}

// delay gives all links a round trip of 150 ms, and pauses the victim meanwhile.
func delay(ctx context.Context, c *cluster, victim *member) error {
	c.relay.slow.Store(&slowness{delay: 75 * time.Millisecond})
	defer c.relay.slow.Store(nil)
	sleep(ctx, faultDuration)
	err := pause(ctx, c, victim)
	sleep(ctx, faultDuration)
	return err
}

// farLeader moves the leader 150 ms away from the others, until it has handed over.
func farLeader(ctx context.Context, c *cluster, _ *member) error {
	far, err := c.leader(ctx)
	if err != nil {
		return err
	}
	c.relay.slow.Store(&slowness{host: far.host, delay: 75 * time.Millisecond})
	defer c.relay.slow.Store(nil)
	return retry(ctx, func(ctx context.Context) error {
		leader, err := c.leader(ctx)
		if leader == far {
			return errors.New("the far leader has not handed over")
		}
		return err
	})
}

// slowDisk lets each sync of the victim's log take longer than an election timeout.
func slowDisk(ctx context.Context, _ *cluster, victim *member) error {
	if err := os.WriteFile(victim.diskControl(), []byte("sync 0 700 /member/log/\n"), 0o600); err != nil {
		return err
	}
	sleep(ctx, faultDuration)
	return os.Remove(victim.diskControl())
}

// replace loses the victim with its data, and adds a new member at its address.
func replace(ctx context.Context, c *cluster, victim *member) error {
	status, err := victim.status(ctx)
	if err != nil {
		return err
	}
	if err := errors.Join(victim.kill(), os.RemoveAll(victim.dataDir())); err != nil {
		return err
	}
	// An attempt that has timed out may have had its effect.
	survivor := c.others(victim)[0]
	err = survivor.call(ctx, func(ctx context.Context, client *clientv3.Client) error {
		if _, err := client.MemberRemove(ctx, status.Header.MemberId); !errors.Is(err, rpctypes.ErrMemberNotFound) {
			return err
		}
		return nil
	})
	if err != nil {
		return fmt.Errorf("removing %s: %w", victim.name, err)
	}
	err = survivor.call(ctx, func(ctx context.Context, client *clientv3.Client) error {
		list, err := client.MemberList(ctx)
		hasURL := func(m *etcdserverpb.Member) bool { return slices.Contains(m.PeerURLs, victim.peerURL()) }
		if err == nil && !slices.ContainsFunc(list.Members, hasURL) {
			_, err = client.MemberAdd(ctx, []string{victim.peerURL()})
		}
		return err
	})
	if err != nil {
		return fmt.Errorf("adding %s: %w", victim.name, err)
	}
	return c.start("existing", victim)
}
