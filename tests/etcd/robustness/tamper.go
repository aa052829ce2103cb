package main

import (
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/anishathalye/porcupine"
	"go.etcd.io/etcd/tests/v3/robustness/model"
)

// Each change makes a valid history wrong, and returns a function that undoes it.
var tamperings = []struct {
	name    string
	apply   func(history) (undo func())
	verdict string
}{
	{"a stale read", staleRead, "linearization: Failure"},
	{"a lost write", lostWrite, "linearization: Failure"},
	{"a missing event", missingEvent, "watch: Failure"},
}

// checkTampered shows that the check can fail.
func checkTampered(h history) error {
	for _, tampering := range tamperings {
		undo := tampering.apply(h)
		if undo == nil {
			return fmt.Errorf("the history has no place for %s", tampering.name)
		}
		err := quietly(h.check)
		undo()
		if err == nil || !strings.HasPrefix(err.Error(), tampering.verdict) {
			return fmt.Errorf("the verdict on a history with %s is: %v", tampering.name, err)
		}
		fmt.Printf("  the checker refuses this history with %s\n", tampering.name)
	}
	return nil
}

// quietly hides the differences that the checker prints, which would look like a failure.
func quietly(check func() error) error {
	stdout := os.Stdout
	defer func() { os.Stdout = stdout }()
	os.Stdout = nil
	return check()
}

// firstAfterWrite returns the first successful operation of a kind that began after a write had been acknowledged.
// An early mistake keeps the search of the checker short.
func firstAfterWrite(h history, matches func(*porcupine.Operation) bool) (first *porcupine.Operation) {
	var write *porcupine.Operation
	for op := range h.operations() {
		if response(op).Revision > 1 && (write == nil || op.Return < write.Return) {
			write = op
		}
	}
	for op := range h.operations() {
		if op.Call > write.Return && response(op).Revision > 1 && matches(op) && (first == nil || op.Call < first.Call) {
			first = op
		}
	}
	return first
}

// staleRead lets a read return the empty store.
func staleRead(h history) func() {
	op := firstAfterWrite(h, func(op *porcupine.Operation) bool {
		return request(op).Type == model.Range && request(op).Range.Revision == 0
	})
	if op == nil {
		return nil
	}
	old := *op
	op.Output = model.MaybeEtcdResponse{EtcdResponse: model.EtcdResponse{Range: &model.RangeResponse{KVs: []model.KeyValue{}}, Revision: 1}}
	return func() { *op = old }
}

// lostWrite turns a read into an acknowledged put that nobody has seen.
func lostWrite(h history) func() {
	op := firstAfterWrite(h, func(op *porcupine.Operation) bool { return request(op).Type == model.Range })
	if op == nil {
		return nil
	}
	old := *op
	put := model.EtcdOperation{Type: model.PutOperation, Put: model.PutOptions{Key: "lost", Value: model.ToValueOrHash("lost")}}
	result := &model.TxnResponse{Results: make([]model.EtcdOperationResult, 1)}
	op.Input = model.EtcdRequest{Type: model.Txn, Txn: &model.TxnRequest{OperationsOnSuccess: []model.EtcdOperation{put}}}
	op.Output = model.MaybeEtcdResponse{EtcdResponse: model.EtcdResponse{Txn: result, Revision: response(&old).Revision}}
	return func() { *op = old }
}

// missingEvent removes a response from the middle of a watch. A second watch keeps the original responses.
func missingEvent(h history) func() {
	for i, client := range h.reports {
		for _, watch := range client.Watch {
			withEvents := slices.DeleteFunc(slices.Clone(watch.Responses), func(r model.WatchResponse) bool { return len(r.Events) == 0 })
			if len(withEvents) >= 3 {
				watch.Responses = slices.Delete(withEvents, 1, 2)
				h.reports[i].Watch = append(slices.Clone(client.Watch), watch)
				return func() { h.reports[i].Watch = client.Watch }
			}
		}
	}
	return nil
}
