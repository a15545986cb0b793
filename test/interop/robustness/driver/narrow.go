package main

import (
	"maps"
	"math"
	"slices"

	"github.com/anishathalye/porcupine"

	"go.etcd.io/etcd/tests/v3/robustness/model"
	"go.etcd.io/etcd/tests/v3/robustness/report"
)

// Shortens the interval of each successful operation to what its revision implies: it took effect after every operation
// of an earlier revision was called, and before any of a later revision returned. The linearizability check tries
// operations in the order of their calls, so it then rarely backtracks, even when slow responses overlap for seconds.
//
// This cannot hide a violation: an order that fits the shorter intervals fits the recorded ones.
func narrowIntervals(reports []report.ClientReport) {
	byRevision := map[int64][]*porcupine.Operation{}
	for _, each := range reports {
		for i, operation := range each.KeyValue {
			response := operation.Output.(model.MaybeEtcdResponse)
			if revision := max(response.Revision, response.PersistedRevision); revision > 0 {
				byRevision[revision] = append(byRevision[revision], &each.KeyValue[i])
			}
		}
	}
	revisions := slices.Sorted(maps.Keys(byRevision))
	// An operation whose interval would become empty is a violation. It stays as it is, for the check to find.
	var lastCall int64
	for _, revision := range revisions {
		earliest := lastCall + 1
		for _, operation := range byRevision[revision] {
			if earliest < operation.Return {
				operation.Call = max(operation.Call, earliest)
			}
			lastCall = max(lastCall, operation.Call)
		}
	}
	var firstReturn int64 = math.MaxInt64
	for _, revision := range slices.Backward(revisions) {
		latest := firstReturn
		for _, operation := range byRevision[revision] {
			if latest > operation.Call {
				operation.Return = min(operation.Return, latest)
			}
			firstReturn = min(firstReturn, operation.Return)
		}
	}
	delayCompactions(reports)
}

// A compaction has no revision in the model. It took effect after every successful read of a revision that it discards.
func delayCompactions(reports []report.ClientReport) {
	var reads, compactions []*porcupine.Operation
	for _, each := range reports {
		for i, operation := range each.KeyValue {
			response := operation.Output.(model.MaybeEtcdResponse)
			if response.Compact != nil {
				compactions = append(compactions, &each.KeyValue[i])
			} else if response.Range != nil && operation.Input.(model.EtcdRequest).Range.Revision != 0 {
				reads = append(reads, &each.KeyValue[i])
			}
		}
	}
	for _, compaction := range compactions {
		kept := compaction.Input.(model.EtcdRequest).Compact.Revision
		for _, read := range reads {
			if read.Input.(model.EtcdRequest).Range.Revision < kept && read.Call+1 < compaction.Return {
				compaction.Call = max(compaction.Call, read.Call+1)
			}
		}
	}
}

// Returns a copy of the history with only the selected reads, and the first client's read of the empty database.
//
// To prove a history illegal, the linearizability check tries every subset of the concurrent reads, which can take minutes.
// Reads change nothing, so if the copy is illegal, so is the history.
func selectReads(reports []report.ClientReport, isSelected func(read porcupine.Operation) bool) []report.ClientReport {
	reduced := slices.Clone(reports)
	for i := 1; i < len(reduced); i++ {
		reduced[i].KeyValue = slices.DeleteFunc(slices.Clone(reduced[i].KeyValue), func(operation porcupine.Operation) bool {
			return operation.Input.(model.EtcdRequest).Type == model.Range && !isSelected(operation)
		})
	}
	return reduced
}
