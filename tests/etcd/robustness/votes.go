package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"syscall"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// moveVotes turns self-healing on, with one member as a standby. Then a voter is killed, the leader is cut off, and the
// leader stops in order. Each of them loses its vote to the standby, and returns as the next one.
func moveVotes(ctx context.Context, c *cluster, _ *member) error {
	size := len(c.members) - 1
	if err := c.keepVoters(ctx, size); err != nil {
		return err
	}
	for _, lose := range []func(context.Context, *cluster, []*member) error{killVoter, cutOffLeader, stopLeader} {
		voters, err := c.awaitVoters(ctx, size, nil)
		if err != nil {
			return err
		}
		if err := lose(ctx, c, voters); err != nil {
			return err
		}
	}
	// As in etcd, a standby refuses most calls, so the round ends without one.
	if err := c.keepVoters(ctx, len(c.members)); err != nil {
		return err
	}
	_, err := c.awaitVoters(ctx, len(c.members), nil)
	return err
}

func killVoter(ctx context.Context, c *cluster, voters []*member) error {
	if err := voters[0].kill(); err != nil {
		return err
	}
	if _, err := c.awaitVoters(ctx, len(voters), voters[0]); err != nil {
		return err
	}
	return c.start("existing", voters[0])
}

func cutOffLeader(ctx context.Context, c *cluster, voters []*member) error {
	leader, err := c.leader(ctx)
	if err != nil {
		return err
	}
	if err := changeRoutes("add", leader, c.others(leader)); err != nil {
		return err
	}
	_, err = c.awaitVoters(ctx, len(voters), leader)
	return errors.Join(err, changeRoutes("delete", leader, c.others(leader)))
}

func stopLeader(ctx context.Context, c *cluster, voters []*member) error {
	leader, err := c.leader(ctx)
	if err != nil {
		return err
	}
	if err := leader.process.Signal(syscall.SIGTERM); err != nil {
		return err
	}
	select {
	case <-leader.ended:
		leader.process = nil
	case <-ctx.Done():
		return fmt.Errorf("%s does not stop", leader.name)
	}
	if _, err := c.awaitVoters(ctx, len(voters), leader); err != nil {
		return err
	}
	return c.start("existing", leader)
}

// keepVoters does the same as `quorate healing on --size SIZE --vote-delay 1s`.
func (c *cluster) keepVoters(ctx context.Context, size int) error {
	return retry(ctx, func(ctx context.Context) error {
		leader, err := c.leader(ctx)
		if err != nil {
			return err
		}
		url := fmt.Sprintf("%s/v2/healing?enabled=true&voteDelay=1&activeSize=%d", leader.clientURL(), size)
		request, err := http.NewRequestWithContext(ctx, http.MethodPut, url, nil)
		if err != nil {
			return err
		}
		response, err := http.DefaultClient.Do(request)
		if err != nil {
			return err
		}
		defer response.Body.Close()
		if response.StatusCode != http.StatusOK {
			text, _ := io.ReadAll(response.Body)
			return fmt.Errorf("PUT %s: %s: %s", url, response.Status, text)
		}
		return nil
	})
}

// awaitVoters waits until the cluster has this number of voters, and the absent member is not among them.
func (c *cluster) awaitVoters(ctx context.Context, count int, absent *member) (voters []*member, err error) {
	// Only a voter answers, so the attempts take the members in turn.
	asked, attempts := c.others(absent), 0
	err = retry(ctx, func(ctx context.Context) (err error) {
		attempts++
		if voters, err = c.votersAt(ctx, asked[attempts%len(asked)]); err != nil {
			return err
		}
		if len(voters) != count || slices.Contains(voters, absent) {
			return fmt.Errorf("the votes have not moved: the cluster has %d voters, and needs %d living ones", len(voters), count)
		}
		return nil
	})
	return voters, err
}

func (c *cluster) votersAt(ctx context.Context, asked *member) (voters []*member, err error) {
	err = asked.callOnce(ctx, func(ctx context.Context, client *clientv3.Client) error {
		list, err := client.MemberList(ctx)
		if err != nil {
			return err
		}
		for _, listed := range list.Members {
			at := slices.IndexFunc(c.members, func(m *member) bool { return m.name == listed.Name })
			if at >= 0 && !listed.IsLearner {
				voters = append(voters, c.members[at])
			}
		}
		return nil
	})
	return voters, err
}
