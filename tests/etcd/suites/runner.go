package main

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"time"
)

const module = "go.etcd.io/etcd/tests/v3"

// isolate runs in new namespaces, with the arguments SCRATCH SOURCE COMMAND...
//
// The tests use fixed ports, and some name foreign addresses, so the network has only loopback. They write into their working
// directory, and look for certificates beside it. The shell is process 1: when it ends, the kernel kills all that a test has left.
const isolate = `set -e
ip link set lo up
mount -t proc proc /proc
mount -t tmpfs tmpfs "$1"
ln -s "$2/fixtures" "$2/integration" "$1"
mkdir "$1/suite"
cd "$1/suite"
shift 2
"$@"
exit`

// A runner compiles etcd's tests, and runs each in its own namespaces. Tests are named SUITE/NAME.
type runner struct {
	work     string // has the test programs and the logs
	source   string // of the module
	programs string // has etcd, etcdctl and etcdutl
	temp     string // has the launchers, and the point where each test mounts its own scratch space
	timeout  time.Duration
}

func newRunner(work, quorate, etcd string, timeout time.Duration) (r *runner, err error) {
	r = &runner{timeout: timeout}
	if r.work, err = filepath.Abs(work); err != nil {
		return nil, err
	}
	// The path is short, because tests create Unix sockets below it.
	if r.temp, err = os.MkdirTemp("", "s"); err != nil {
		return nil, err
	}
	if err = os.Mkdir(r.scratch(), 0o700); err != nil {
		return nil, err
	}
	if etcd != "" {
		r.programs, err = filepath.Abs(etcd)
	} else {
		r.programs = filepath.Join(r.temp, "bin")
		_, err = output(exec.Command(quorate, "launchers", r.programs))
	}
	if err == nil {
		_, err = output(exec.Command(filepath.Join(r.programs, "etcd"), "--version"))
	}
	if err != nil {
		r.close()
		return nil, err
	}
	return r, nil
}

func (r *runner) close() { os.RemoveAll(r.temp) }

func (r *runner) scratch() string { return filepath.Join(r.temp, "t") }

func (r *runner) program(suite string) string { return filepath.Join(r.work, suite+".test") }

func (r *runner) log(test string) string { return filepath.Join(r.work, test+".log") }

// compile builds the test programs, and returns the names of their tests.
func (r *runner) compile(ctx context.Context) (tests []string, err error) {
	for _, suite := range []string{"common", "e2e"} {
		if err := os.MkdirAll(filepath.Join(r.work, suite), 0o755); err != nil {
			return nil, err
		}
		build := exec.CommandContext(ctx, "go", "test", "-c", "-vet=off", "-ldflags=-s", "-tags=e2e", "-o", r.program(suite), module+"/"+suite)
		if _, err := output(build); err != nil {
			return nil, err
		}
		names, err := output(exec.CommandContext(ctx, r.program(suite), "-test.list=^Test"))
		if err != nil {
			return nil, err
		}
		for name := range strings.FieldsSeq(names) {
			tests = append(tests, suite+"/"+name)
		}
	}
	r.source, err = output(exec.CommandContext(ctx, "go", "list", "-m", "-f={{.Dir}}", module))
	return tests, err
}

func (r *runner) run(ctx context.Context, test string) outcome {
	suite, name, _ := strings.Cut(test, "/")
	// At its own timeout, the test program prints where it waits.
	ctx, cancel := context.WithTimeout(ctx, r.timeout+10*time.Second)
	defer cancel()
	command := exec.CommandContext(ctx, "sh", "-c", isolate, "sh", r.scratch(), r.source,
		r.program(suite), "-test.v", "-test.run=^"+name+"$", "-test.timeout="+r.timeout.String(), "-bin-dir="+r.programs)
	command.Env = []string{"PATH=" + os.Getenv("PATH"), "HOME=" + r.scratch(), "TMPDIR=" + r.scratch()}
	command.SysProcAttr = &syscall.SysProcAttr{
		Cloneflags:   syscall.CLONE_NEWNET | syscall.CLONE_NEWPID,
		Unshareflags: syscall.CLONE_NEWNS, // Go also makes the mounts private.
	}
	log, err := command.CombinedOutput()
	if err != nil {
		log = fmt.Appendln(log, err)
	}
	if err := os.WriteFile(r.log(test), log, 0o644); err != nil {
		fmt.Fprintln(os.Stderr, err)
		return broken
	}
	has := func(text string) bool { return bytes.Contains(log, []byte(text)) }
	// The exit status does not count. It also reports goroutines of the test that have not ended yet, whatever the server does.
	switch {
	case !has("=== RUN   " + name + "\n"):
		return broken
	case has("\nPASS\n") && has("--- PASS: "+name+" ("):
		return passed
	case has("\nPASS\n") && has("--- SKIP: "+name+" ("):
		return skipped
	default:
		return failed
	}
}

func output(command *exec.Cmd) (string, error) {
	command.Stderr = os.Stderr
	text, err := command.Output()
	if err != nil {
		return "", fmt.Errorf("%s: %w", command, err)
	}
	return strings.TrimSpace(string(text)), nil
}
