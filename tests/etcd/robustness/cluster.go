package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
)

// createNetwork gives each member a network namespace. A bridge connects them with each other and with the clients.
func createNetwork() error {
	return execute("sh", "-ec", `
		mount -t proc proc /proc
		mount -t tmpfs tmpfs /run
		ip link set lo up
		ip link add hub up type bridge
		ip address add 10.0.0.254/24 dev hub
		for n in 1 2 3 4; do
			ip netns add m$n
			ip link add m$n up master hub type veth peer name eth0 netns m$n
			ip -n m$n address add 10.0.0.$n/24 dev eth0
			ip -n m$n link set eth0 up
			ip -n m$n link set lo up
		done`)
}

type member struct {
	name     string // also of its network namespace
	host     string
	log      string
	relayURL string // empty if the others call it directly
	process  *os.Process
	ended    chan struct{}
}

func (m *member) clientURL() string { return "http://" + m.host + ":2379" }

func (m *member) listenURL() string { return "http://" + m.host + ":2380" }

func (m *member) peerURL() string { return cmp.Or(m.relayURL, m.listenURL()) }

// dataDir is in memory, so that other programs on the disk do not slow the test. No fault here loses the page cache.
func (m *member) dataDir() string { return "/run/" + m.name }

// diskControl is the file that controls faulty_disk.c.
func (m *member) diskControl() string { return m.dataDir() + ".disk" }

// kill fails if the member has ended before.
func (m *member) kill() error {
	if m.process == nil {
		return nil
	}
	defer func() { m.process = nil }()
	if err := m.process.Signal(syscall.SIGKILL); err != nil {
		return fmt.Errorf("%s has ended by itself: %w", m.name, err)
	}
	<-m.ended
	return nil
}

func (m *member) call(ctx context.Context, action func(context.Context, *clientv3.Client) error) error {
	return retry(ctx, func(ctx context.Context) error { return m.callOnce(ctx, action) })
}

// callOnce uses a new client, so that it never waits for the back-off of a broken connection.
func (m *member) callOnce(ctx context.Context, action func(context.Context, *clientv3.Client) error) error {
	client, err := clientv3.New(clientv3.Config{Endpoints: []string{m.clientURL()}, Logger: zap.NewNop()})
	if err != nil {
		return err
	}
	defer client.Close()
	return action(ctx, client)
}

// retry repeats an action until it succeeds or the context ends.
func retry(ctx context.Context, action func(context.Context) error) error {
	for {
		attempt, cancel := context.WithTimeout(ctx, 5*time.Second)
		err := action(attempt)
		cancel()
		if err == nil || !sleep(ctx, 100*time.Millisecond) {
			return err
		}
	}
}

// sleep returns false if the context ends first.
func sleep(ctx context.Context, duration time.Duration) bool {
	select {
	case <-time.After(duration):
		return true
	case <-ctx.Done():
		return false
	}
}

type cluster struct {
	program string
	library string // compiled from faulty_disk.c
	dir     string
	members []*member
	relay   relay
}

func newCluster(program, library, dir string, size int) *cluster {
	c := &cluster{program: program, library: library, dir: dir}
	for n := 1; n <= size; n++ {
		name := fmt.Sprint("m", n)
		c.members = append(c.members, &member{name: name, host: fmt.Sprint("10.0.0.", n), log: filepath.Join(dir, name+".log")})
	}
	return c
}

func (c *cluster) endpoints() (urls []string) {
	for _, m := range c.members {
		urls = append(urls, m.clientURL())
	}
	return urls
}

func (c *cluster) others(m *member) (others []*member) {
	for _, other := range c.members {
		if other != m {
			others = append(others, other)
		}
	}
	return others
}

// start starts members. The state is "new" or "existing".
func (c *cluster) start(state string, members ...*member) error {
	var peers []string
	for _, m := range c.members {
		peers = append(peers, m.name+"="+m.peerURL())
	}
	if err := os.MkdirAll(c.dir, 0o700); err != nil {
		return err
	}
	for _, m := range members {
		log, err := os.OpenFile(m.log, os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
		if err != nil {
			return err
		}
		command := exec.Command("ip", "netns", "exec", m.name, c.program, "--name", m.name, "--data-dir", m.dataDir(),
			"--listen-client-urls", m.clientURL(), "--advertise-client-urls", m.clientURL(),
			"--listen-peer-urls", m.listenURL(), "--initial-advertise-peer-urls", m.peerURL(),
			"--initial-cluster", strings.Join(peers, ","), "--initial-cluster-state", state,
			"--heartbeat-interval=50", "--election-timeout=500", "--snapshot-count=100", "--watch-progress-notify-interval=200ms")
		command.Env = []string{"LD_PRELOAD=" + c.library, "FAULTY_DISK=" + m.diskControl()}
		command.Stdout, command.Stderr = log, log
		// Linux can divide the processors by session. On a busy machine, the members would starve in that of the clients.
		command.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
		err = command.Start()
		log.Close()
		if err != nil {
			return err
		}
		ended := make(chan struct{})
		m.process, m.ended = command.Process, ended
		go func() {
			command.Wait()
			close(ended)
		}()
	}
	return nil
}

func (c *cluster) kill() (err error) {
	for _, m := range c.members {
		err = errors.Join(err, m.kill())
	}
	return err
}

func (c *cluster) destroy() error {
	err := c.kill()
	c.relay.close()
	for _, m := range c.members {
		err = errors.Join(err, os.RemoveAll(m.dataDir()))
	}
	return err
}

// awaitReady waits until each member serves linearizable reads.
func (c *cluster) awaitReady(ctx context.Context) error {
	for _, m := range c.members {
		err := m.call(ctx, func(ctx context.Context, client *clientv3.Client) error {
			_, err := client.Get(ctx, "ready")
			return err
		})
		if err != nil {
			return fmt.Errorf("%s is not ready: %w", m.name, err)
		}
	}
	return nil
}

func (m *member) status(ctx context.Context) (status *clientv3.StatusResponse, err error) {
	err = m.call(ctx, func(ctx context.Context, client *clientv3.Client) (err error) {
		status, err = client.Status(ctx, m.clientURL())
		return err
	})
	return status, err
}

func (c *cluster) leader(ctx context.Context) (leader *member, err error) {
	err = retry(ctx, func(ctx context.Context) error {
		for _, m := range c.members {
			if status, err := m.status(ctx); err == nil && status.Leader == status.Header.MemberId {
				leader = m
				return nil
			}
		}
		return errors.New("the cluster has no leader")
	})
	return leader, err
}

// compareHashes checks that all members have the same keys at a revision.
func (c *cluster) compareHashes(ctx context.Context, revision int64) error {
	hashes := map[uint32][]string{}
	for _, m := range c.members {
		err := m.call(ctx, func(ctx context.Context, client *clientv3.Client) error {
			response, err := client.HashKV(ctx, m.clientURL(), revision)
			if err == nil {
				hashes[response.Hash] = append(hashes[response.Hash], m.name)
			}
			return err
		})
		if err != nil {
			return fmt.Errorf("HashKV of %s: %w", m.name, err)
		}
	}
	if len(hashes) != 1 {
		return fmt.Errorf("the members have different hashes at revision %d: %v", revision, hashes)
	}
	return nil
}
