// Robustness sends the traffic of etcd's robustness tests to a cluster with faults, and lets etcd's model judge the responses.
package main

import (
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"syscall"
	"time"

	"go.etcd.io/etcd/tests/v3/robustness/traffic"
)

var (
	quorate   = flag.String("quorate", "", "test the edition for etcd 3 of this `program`")
	etcd      = flag.String("etcd", "", "test the etcd in this `directory` instead")
	rounds    = flag.Int("rounds", len(faults), "number of rounds, each with a new cluster and one fault")
	onlyFault = flag.String("fault", "", "use only the fault with this `name`")
)

type workload struct {
	name string
	traffic.Traffic
}

// Rounds take the workloads and the faults in turn. Each pass through the faults begins with the next workload, so all pairs occur.
var workloads = []workload{
	{"leases", traffic.EtcdPutDeleteLease},
	{"kubernetes", traffic.Kubernetes},
	{"puts", traffic.EtcdPut},
	{"kubernetes-deletes", traffic.KubernetesCreateDelete},
}

func main() {
	flag.Parse()
	var err error
	switch {
	case (*quorate == "") == (*etcd == "") || *rounds < 1 || flag.NArg() > 0:
		err = errors.New("needs either -quorate or -etcd; -help lists the flags")
	case os.Getpid() != 1 || os.Getenv(isolated) == "":
		err = runIsolated()
	default:
		err = run()
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "robustness:", err)
		os.Exit(1)
	}
}

// The variable that marks the process in the namespaces.
const isolated = "ROBUSTNESS_ISOLATED"

// runIsolated repeats this command in new namespaces. They have no route out, and no member outlives the command.
func runIsolated() error {
	// The kernel sends Pdeathsig when the thread ends that has started the child.
	runtime.LockOSThread()
	command := exec.Command("/proc/self/exe", os.Args[1:]...)
	command.Stdout, command.Stderr = os.Stdout, os.Stderr
	command.Env = append(os.Environ(), isolated+"=1")
	command.SysProcAttr = &syscall.SysProcAttr{
		Cloneflags:   syscall.CLONE_NEWNET | syscall.CLONE_NEWPID,
		Unshareflags: syscall.CLONE_NEWNS,
		Pdeathsig:    syscall.SIGKILL,
	}
	if err := command.Start(); err != nil {
		return fmt.Errorf("needs root, to create namespaces: %w", err)
	}
	return command.Wait()
}

func run() error {
	chosen := slices.DeleteFunc(slices.Clone(faults), func(f fault) bool {
		// etcd makes its system calls without the C library, so LD_PRELOAD cannot slow its disk. It never hands over,
		// and never moves a vote.
		needsQuorate := slices.Contains([]string{"slow-disk", "far-leader", "votes"}, f.name)
		return *onlyFault != "" && f.name != *onlyFault || *etcd != "" && needsQuorate
	})
	if len(chosen) == 0 {
		return fmt.Errorf("no fault has the name %q", *onlyFault)
	}
	dir, err := os.MkdirTemp("", "robustness-")
	if err != nil {
		return err
	}
	program := filepath.Join(*etcd, "etcd")
	if *quorate != "" {
		program = filepath.Join(dir, "etcd")
		if err := execute(*quorate, "launchers", dir); err != nil {
			return err
		}
	}
	library := filepath.Join(dir, "faulty_disk.so")
	if err := execute("cc", "-shared", "-fPIC", "-O1", "-o", library, "../e2e/support/faulty_disk.c", "-ldl"); err != nil {
		return err
	}
	// With etcd's 200 ms, most requests fail on a busy machine. It must stay below the duration of a fault.
	traffic.RequestTimeout = 600 * time.Millisecond
	if err := createNetwork(); err != nil {
		return err
	}
	for round := range *rounds {
		fault, workload := chosen[round%len(chosen)], workloads[(round%len(chosen)+round/len(chosen))%len(workloads)]
		fmt.Printf("round %d, %s, %s: ", round+1, fault.name, workload.name)
		cluster := newCluster(program, library, filepath.Join(dir, fmt.Sprint(round+1)), 3+fault.spares)
		if err := runRound(cluster, fault, workload, round == 0); err != nil {
			fmt.Println("FAILED")
			return fmt.Errorf("%w\nthe logs and the history are in %s", err, cluster.dir)
		}
		os.RemoveAll(cluster.dir)
	}
	return os.RemoveAll(dir)
}

func runRound(cluster *cluster, fault fault, workload workload, withTampering bool) error {
	started := time.Now()
	history, err := record(cluster, fault, workload)
	if err == nil {
		err = history.check()
	}
	if err != nil {
		return errors.Join(err, history.save(cluster.dir))
	}
	fmt.Printf("valid; %s; %.0f s\n", history.summary(), time.Since(started).Seconds())
	if withTampering {
		return checkTampered(history)
	}
	return nil
}

func execute(program string, args ...string) error {
	command := exec.Command(program, args...)
	if output, err := command.CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w: %s", command, err, output)
	}
	return nil
}
