package main

import (
	"errors"
	"fmt"
	"iter"
	"path/filepath"
	"slices"
	"time"

	"github.com/anishathalye/porcupine"
	"go.etcd.io/etcd/tests/v3/robustness/model"
	"go.etcd.io/etcd/tests/v3/robustness/report"
	"go.etcd.io/etcd/tests/v3/robustness/validate"
	"go.uber.org/zap"
)

// A history has all requests, responses and events that the clients of one round have seen.
type history struct {
	reports         []report.ClientReport
	uniqueRevisions bool // whether each revision has one event
}

func (h history) operations() iter.Seq[*porcupine.Operation] {
	return func(yield func(*porcupine.Operation) bool) {
		for _, client := range h.reports {
			for i := range client.KeyValue {
				if !yield(&client.KeyValue[i]) {
					return
				}
			}
		}
	}
}

func (h history) watchResponses() iter.Seq[model.WatchResponse] {
	return func(yield func(model.WatchResponse) bool) {
		for _, client := range h.reports {
			for _, watch := range client.Watch {
				for _, response := range watch.Responses {
					if !yield(response) {
						return
					}
				}
			}
		}
	}
}

// check returns an error unless etcd's checker accepts the history with some order of its writes.
func (h history) check() error {
	const attemptsMax = 32
	var verdict error
	attempts := 0
	err := h.orders(func(order []*porcupine.Operation) bool {
		verdict = h.checkOrder(order)
		attempts++
		return verdict == nil || attempts == attemptsMax
	})
	return errors.Join(err, verdict)
}

func (h history) checkOrder(order []*porcupine.Operation) error {
	var writes []model.EtcdRequest
	for _, op := range order {
		writes = append(writes, request(op))
	}
	// The other writes without an answer had no effect. Each would double the states that the checker must try.
	reports := slices.Clone(h.reports)
	for i, client := range h.reports {
		reports[i].KeyValue = nil
		for j := range client.KeyValue {
			op := &client.KeyValue[j]
			if response(op).Error == "" || request(op).Type == model.Compact || slices.Contains(order, op) {
				reports[i].KeyValue = append(reports[i].KeyValue, *op)
			}
		}
	}
	config := validate.Config{ExpectRevisionUnique: h.uniqueRevisions}
	result := validate.ValidateAndReturnVisualize(zap.NewNop(), config, reports, writes, 2*time.Minute)
	if err := result.Error(); err != nil {
		return err
	}
	if result.Watch.Status != validate.Success || result.Serializable.Status != validate.Success {
		return errors.New("the checker has skipped the watches or the reads of old revisions")
	}
	return nil
}

func (h history) summary() string {
	var requests, failed, events int
	for op := range h.operations() {
		requests++
		if response(op).Error != "" {
			failed++
		}
	}
	for response := range h.watchResponses() {
		events += len(response.Events)
	}
	_, revisions := h.changes()
	return fmt.Sprintf("%d requests, %d of them failed; %d revisions, %d events", requests, failed, revisions, events)
}

// save writes the history in the format of etcd's reports.
func (h history) save(dir string) error {
	saved, err := report.NewTestReport(zap.NewNop(), filepath.Join(dir, "history"), nil, nil)
	if err != nil {
		return err
	}
	saved.SetClientReports(h.reports)
	return saved.SaveEtcdData()
}
