package main

import (
	"fmt"
	"slices"
	"strings"
)

type outcome string

const (
	passed  outcome = "passed"
	failed  outcome = "failed"
	skipped outcome = "skipped"
	// It has passed or failed, and the list allows both.
	ignored outcome = "ignored"
	// The test did not start. No list expects this.
	broken outcome = "broken"
)

type expectation struct{ quorate, etcd outcome }

// The kinds of reasons. The head of expected.txt describes them.
var kinds = map[string]expectation{
	"fault":      {failed, passed},
	"missing":    {failed, passed},
	"deliberate": {failed, passed},
	"internals":  {failed, passed},
	"both":       {failed, failed},
	"skipped":    {skipped, skipped},
	"empty":      {ignored, ignored},
}

// A list has the tests that do not pass on Quorate.
type list map[string]expectation

// parseList reads lines of the form `KIND: REASON`, each followed by the indented names of its tests.
func parseList(text string, tests []string) (list, error) {
	result := list{}
	var current expectation
	for line := range strings.Lines(text) {
		content := strings.TrimSpace(line)
		switch {
		case content == "" || content[0] == '#':
			current = expectation{}
		case line[0] != ' ':
			kind, reason, _ := strings.Cut(content, ": ")
			var known bool
			if current, known = kinds[kind]; !known || reason == "" {
				return nil, fmt.Errorf("%q is not KIND: REASON", content)
			}
		case current == expectation{}:
			return nil, fmt.Errorf("%s has no reason", content)
		case !slices.Contains(tests, content):
			return nil, fmt.Errorf("%s does not exist", content)
		case result[content] != expectation{}:
			return nil, fmt.Errorf("%s is listed twice", content)
		default:
			result[content] = current
		}
	}
	return result, nil
}

func (l list) expected(test string, onEtcd bool) outcome {
	listed, ok := l[test]
	switch {
	case !ok:
		return passed
	case onEtcd:
		return listed.etcd
	default:
		return listed.quorate
	}
}
