// Doctored histories that the validator must reject. Without them, a check that it skips would look like a pass.
package main

import (
	"log"
	"slices"

	"github.com/anishathalye/porcupine"

	"go.etcd.io/etcd/tests/v3/robustness/model"
	"go.etcd.io/etcd/tests/v3/robustness/report"
)

// Validates a doctored version of the reports, and leaves them as they were.
type mutant func(reports []report.ClientReport, validate func([]report.ClientReport) verdict) verdict

var mutants = map[string]mutant{
	"lost event": changeWatch(func(responses []model.WatchResponse, at int) []model.WatchResponse {
		return slices.Delete(responses, at, at+1)
	}),
	"repeated event": changeWatch(func(responses []model.WatchResponse, at int) []model.WatchResponse {
		return slices.Insert(responses, at, responses[at])
	}),
	"progress goes back": changeWatch(func(responses []model.WatchResponse, at int) []model.WatchResponse {
		return slices.Insert(responses, at+1, model.WatchResponse{IsProgressNotify: true, Revision: 1})
	}),
	"wrong linearizable read": changeRead(func(asked, _ int64) bool { return asked == 0 }),
	// The linearizability check ignores the contents of a read below the current revision.
	"wrong stale read": changeRead(func(asked, current int64) bool { return asked != 0 && asked < current }),
}

// Changes a watch at a response that has events both before and after it.
func changeWatch(change func(responses []model.WatchResponse, at int) []model.WatchResponse) mutant {
	return func(reports []report.ClientReport, validate func([]report.ClientReport) verdict) verdict {
		for _, each := range reports {
			for _, watch := range each.Watch {
				var withEvents []int
				for at, response := range watch.Responses {
					if len(response.Events) > 0 {
						withEvents = append(withEvents, at)
					}
				}
				if len(withEvents) >= 3 {
					watch.Responses = change(slices.Clone(watch.Responses), withEvents[1])
					// The first client has read the empty database. The watch checks need no other operation.
					return validate([]report.ClientReport{reports[0], {Watch: []model.WatchOperation{watch}}})
				}
			}
		}
		log.Fatal("no watch has three responses with events")
		return verdict{}
	}
}

// Changes a value in a matching read.
func changeRead(matches func(asked, current int64) bool) mutant {
	return func(reports []report.ClientReport, validate func([]report.ClientReport) verdict) verdict {
		for _, each := range reports {
			for _, operation := range each.KeyValue {
				request, response := operation.Input.(model.EtcdRequest), operation.Output.(model.MaybeEtcdResponse)
				if response.Range == nil || len(response.Range.KVs) == 0 || !matches(request.Range.Revision, response.Revision) {
					continue
				}
				changed := &response.Range.KVs[0]
				original := changed.Value
				changed.Value = model.ToValueOrHash("never written")
				defer func() { changed.Value = original }()
				return validate(selectReads(reports, func(read porcupine.Operation) bool {
					return read.Output.(model.MaybeEtcdResponse).Range == response.Range
				}))
			}
		}
		log.Fatal("no matching read returned a key")
		return verdict{}
	}
}
