package main

// etcd's checker needs the writes in the order of the log, and reads etcd's files for that. Here the order follows from
// what the clients have seen: each revision must come from a request that causes exactly its events in etcd's model.
// That is either a request that was answered with this revision, or one without an answer.

import (
	"cmp"
	"fmt"
	"reflect"
	"slices"

	"github.com/anishathalye/porcupine"
	"go.etcd.io/etcd/tests/v3/robustness/model"
)

func request(op *porcupine.Operation) model.EtcdRequest { return op.Input.(model.EtcdRequest) }

func response(op *porcupine.Operation) model.MaybeEtcdResponse {
	return op.Output.(model.MaybeEtcdResponse)
}

func canChangeKeys(op *porcupine.Operation) bool {
	r := request(op)
	return !r.IsRead() && (r.Type == model.Txn || r.Type == model.LeaseRevoke)
}

type change struct {
	events []model.Event
	seenAt int64 // by the first watcher, in nanoseconds
}

// changes returns the events of each revision. The checker compares all watchers with the resulting order.
func (h history) changes() (changes map[int64]change, last int64) {
	changes = map[int64]change{}
	for response := range h.watchResponses() {
		events := map[int64][]model.Event{}
		for _, event := range response.Events {
			events[event.Revision] = append(events[event.Revision], event.Event)
		}
		for revision, events := range events {
			if known, ok := changes[revision]; !ok || int64(response.Time) < known.seenAt {
				changes[revision] = change{events, int64(response.Time)}
			}
			last = max(last, revision)
		}
	}
	return changes, last
}

// orders calls accept with each order of the writes that explains all events, until it returns true.
// There is rarely more than one: a key can disappear by a delete or with its lease, and both may lack an answer.
func (h history) orders(accept func([]*porcupine.Operation) bool) error {
	var all []porcupine.Operation
	var order, unanswered []*porcupine.Operation
	answered := map[int64][]*porcupine.Operation{}
	for op := range h.operations() {
		all = append(all, *op)
		switch failed := response(op).Error != ""; {
		case request(op).Type == model.LeaseGrant && !failed:
			order = append(order, op) // A grant has no events, so it can come first.
		case canChangeKeys(op) && failed:
			unanswered = append(unanswered, op)
		case canChangeKeys(op):
			answered[response(op).Revision] = append(answered[response(op).Revision], op)
		}
	}
	slices.SortFunc(unanswered, func(a, b *porcupine.Operation) int { return cmp.Compare(a.Call, b.Call) })
	state := model.DeterministicModel(model.ModelKeys(all)).Init().(model.EtcdState)
	for _, grant := range order {
		state, _ = state.Step(request(grant))
	}

	changes, last := h.changes()
	var explained int64
	var extend func(model.EtcdState, []*porcupine.Operation) bool
	extend = func(state model.EtcdState, order []*porcupine.Operation) bool {
		explained = max(explained, state.Revision)
		if state.Revision >= last {
			return accept(order)
		}
		change := changes[state.Revision+1]
		var tried []model.EtcdRequest
		for _, op := range slices.Concat(answered[state.Revision+1], unanswered) {
			next, expected := state.Step(request(op))
			failed := response(op).Error != ""
			if op.Call > change.seenAt || !causes(state, next, change.events) || slices.Contains(order, op) ||
				!failed && !model.Match(response(op), expected) {
				continue
			}
			// Of equal requests without an answer, the oldest fits whenever another one does.
			if failed && slices.ContainsFunc(tried, func(r model.EtcdRequest) bool { return reflect.DeepEqual(r, request(op)) }) {
				continue
			}
			if failed {
				tried = append(tried, request(op))
			}
			if extend(next, append(order, op)) {
				return true
			}
			if !failed && request(op).Type == model.Txn {
				break // Its response says that it has made this revision.
			}
		}
		return false
	}
	extend(state, order)
	if explained < last {
		return fmt.Errorf("no request and response explain revision %d with the events %v", explained+1, changes[explained+1].events)
	}
	return nil
}

// causes returns whether the step between two states has exactly these events.
func causes(before, after model.EtcdState, events []model.Event) bool {
	var caused []model.Event
	for i, value := range after.KeyValues {
		switch {
		case value == before.KeyValues[i]:
		case value == nil:
			caused = append(caused, model.Event{Type: model.DeleteOperation, Key: after.Keys[i]})
		default:
			caused = append(caused, model.Event{Type: model.PutOperation, Key: after.Keys[i], Value: value.Value})
		}
	}
	byKey := func(a, b model.Event) int { return cmp.Compare(a.Key, b.Key) }
	slices.SortFunc(caused, byKey)
	return len(caused) > 0 && slices.Equal(caused, slices.SortedFunc(slices.Values(events), byKey))
}
