// Suites runs etcd's test suites `common` and `e2e`, and compares the results with expected.txt.
package main

import (
	"context"
	_ "embed"
	"errors"
	"flag"
	"fmt"
	"maps"
	"os"
	"os/signal"
	"path/filepath"
	"regexp"
	"slices"
	"sync"
	"syscall"
	"time"
)

//go:embed expected.txt
var expectedText string

var (
	quorate  = flag.String("quorate", "", "test the edition for etcd 3 of this `program`")
	etcd     = flag.String("etcd", "", "test the etcd, etcdctl and etcdutl in this `directory` instead")
	only     = flag.String("run", "", "run only the tests whose SUITE/NAME matches this `regexp`")
	parallel = flag.Int("parallel", 10, "number of tests that run at once")
	timeout  = flag.Duration("timeout", 5*time.Minute, "time after which a test has failed")
	repeats  = flag.Int("repeats", 2, "how often a test that should have passed is repeated alone")
	work     = flag.String("dir", filepath.Join(os.TempDir(), "etcd-suites"), "`directory` for test programs and logs")
)

func main() {
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := run(ctx); err != nil {
		fmt.Fprintln(os.Stderr, "suites:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context) error {
	if (*quorate == "") == (*etcd == "") || *parallel < 1 || flag.NArg() > 0 {
		return errors.New("needs either -quorate or -etcd; -help lists the flags")
	}
	if os.Geteuid() != 0 {
		return errors.New("needs root, to create namespaces")
	}
	filter, err := regexp.Compile(*only)
	if err != nil {
		return err
	}
	runner, err := newRunner(*work, *quorate, *etcd, *timeout)
	if err != nil {
		return err
	}
	defer runner.close()
	tests, err := runner.compile(ctx)
	if err != nil {
		return err
	}
	list, err := parseList(expectedText, tests)
	if err != nil {
		return fmt.Errorf("expected.txt: %w", err)
	}
	tests = slices.DeleteFunc(tests, func(test string) bool { return !filter.MatchString(test) })
	if len(tests) == 0 {
		return fmt.Errorf("no test matches %q", *only)
	}
	expect := func(test string) outcome { return list.expected(test, *etcd != "") }

	// Some of the failing tests wait until the timeout, so they start first.
	failing := slices.DeleteFunc(slices.Clone(tests), func(test string) bool { return expect(test) != failed })
	tests = append(failing, slices.DeleteFunc(tests, func(test string) bool { return expect(test) == failed })...)

	started := time.Now()
	results := runAll(ctx, runner, tests, *parallel)
	// Many tests have timeouts of a few seconds, which a busy machine can miss.
	for range *repeats {
		again := slices.DeleteFunc(slices.Clone(tests), func(test string) bool {
			return results[test] != failed || expect(test) != passed
		})
		for _, test := range again {
			fmt.Println("repeating", test)
		}
		maps.Copy(results, runAll(ctx, runner, again, 1))
	}
	if ctx.Err() != nil {
		return errors.New("interrupted")
	}

	counts, unexpected := map[outcome]int{}, 0
	for _, test := range tests {
		if expect(test) == ignored && results[test] != broken {
			results[test] = ignored
		}
		counts[results[test]]++
		if results[test] != expect(test) {
			unexpected++
			fmt.Printf("UNEXPECTED: %s %s, but should have %s: %s\n", test, results[test], expect(test), runner.log(test))
		}
	}
	fmt.Printf("%d passed, %d failed, %d skipped and %d ignored in %s\n",
		counts[passed], counts[failed], counts[skipped], counts[ignored], time.Since(started).Round(time.Second))
	if unexpected > 0 {
		return fmt.Errorf("%d results differ from expected.txt", unexpected)
	}
	fmt.Println("all results are as in expected.txt")
	return nil
}

func runAll(ctx context.Context, runner *runner, tests []string, parallel int) map[string]outcome {
	var (
		results = map[string]outcome{}
		lock    sync.Mutex
		running sync.WaitGroup
		slots   = make(chan struct{}, parallel)
	)
	for _, test := range tests {
		slots <- struct{}{}
		if ctx.Err() != nil {
			break
		}
		running.Go(func() {
			defer func() { <-slots }()
			started := time.Now()
			result := runner.run(ctx, test)
			lock.Lock()
			defer lock.Unlock()
			results[test] = result
			fmt.Printf("%3d/%d %-7s %4.0f s  %s\n", len(results), len(tests), result, time.Since(started).Seconds(), test)
		})
	}
	running.Wait()
	return results
}
