package main

import (
	"cmp"
	"encoding/json"
	"math"
	"slices"

	"github.com/anishathalye/porcupine"

	"go.etcd.io/etcd/tests/v3/robustness/model"
	"go.etcd.io/etcd/tests/v3/robustness/report"
)

// Decides the outcome of each failed write from the log: it created a certain revision, or it is dropped. The framework
// does that only for writes with a unique value, and each remaining one doubles the work of the linearizability check.
//
// This cannot hide a violation: a failed write may have either outcome, and the check verifies the chosen one.
func resolveFailedWrites(reports []report.ClientReport, persisted []model.EtcdRequest) {
	acknowledged := map[int64]bool{}
	var failed []*porcupine.Operation
	for _, each := range reports {
		for i, operation := range each.KeyValue {
			if isFailedWrite(operation) {
				failed = append(failed, &each.KeyValue[i])
			} else if response := operation.Output.(model.MaybeEtcdResponse); hasWritten(operation.Input.(model.EtcdRequest), response) {
				acknowledged[response.Revision] = true
			}
		}
	}
	slices.SortFunc(failed, func(a, b *porcupine.Operation) int { return cmp.Compare(a.Call, b.Call) })

	replay := model.NewReplay(persisted)
	state := must(replay.StateForRevision(1))
	for _, request := range persisted {
		before := state.Revision
		state, _ = state.Step(request)
		if state.Revision == before || acknowledged[state.Revision] {
			continue
		}
		if request.Type == model.LeaseRevoke && isAcknowledgedRevoke(reports, request.LeaseRevoke.LeaseID) {
			continue
		}
		wanted := collectWrites(request)
		for _, operation := range failed {
			if isFailedWrite(*operation) && collectWrites(operation.Input.(model.EtcdRequest)) == wanted {
				operation.Output = model.MaybeEtcdResponse{Persisted: true, PersistedRevision: state.Revision}
				operation.Return = math.MaxInt64 - 1
				break
			}
		}
	}
	for i := range reports {
		reports[i].KeyValue = slices.DeleteFunc(reports[i].KeyValue, isFailedWrite)
	}
}

// Returns the requests without the transactions that changed nothing. Their failed operations were dropped, so the
// framework would match them to another operation on the same key, and derive a false order from that.
func withoutIneffective(persisted []model.EtcdRequest) (effective []model.EtcdRequest) {
	state := must(model.NewReplay(persisted).StateForRevision(1))
	for _, request := range persisted {
		before := state.Revision
		if state, _ = state.Step(request); request.Type != model.Txn || state.Revision != before {
			effective = append(effective, request)
		}
	}
	return effective
}

func isFailedWrite(operation porcupine.Operation) bool {
	request := operation.Input.(model.EtcdRequest)
	return operation.Output.(model.MaybeEtcdResponse).Error != "" && request.Type != model.Compact && !request.IsRead()
}

// Returns whether a successful transaction created the revision in its response.
func hasWritten(request model.EtcdRequest, response model.MaybeEtcdResponse) bool {
	if response.Txn == nil {
		return false
	}
	operations := request.Txn.OperationsOnSuccess
	if response.Txn.Failure {
		operations = request.Txn.OperationsOnFailure
	}
	for i, operation := range operations {
		if operation.Type == model.PutOperation || response.Txn.Results[i].Deleted > 0 {
			return true
		}
	}
	return false
}

func isAcknowledgedRevoke(reports []report.ClientReport, lease int64) bool {
	return slices.ContainsFunc(reports, func(each report.ClientReport) bool {
		return slices.ContainsFunc(each.KeyValue, func(operation porcupine.Operation) bool {
			revoke := operation.Input.(model.EtcdRequest).LeaseRevoke
			return revoke != nil && revoke.LeaseID == lease && operation.Output.(model.MaybeEtcdResponse).LeaseRevoke != nil
		})
	})
}

// Returns a text that is equal for a client's request and for its entry in the log, which has no reads.
func collectWrites(request model.EtcdRequest) string {
	parts := []any{request.Type, request.LeaseRevoke}
	if request.Txn != nil {
		for _, condition := range request.Txn.Conditions {
			parts = append(parts, condition)
		}
		for _, operation := range request.Txn.AllOperations() {
			if operation.Type != model.RangeOperation {
				parts = append(parts, operation)
			}
		}
	}
	return string(must(json.Marshal(parts)))
}
