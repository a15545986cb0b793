// Runs one round of etcd's robustness framework against a cluster that the caller starts and breaks.
//
//	driver -traffic NAME [-mutants] ENDPOINT...
//	driver -hashes ENDPOINT...
//
// The caller and the driver exchange lines:
//
//	stdout  "running"    the clients have started
//	stdin   a probe      any number of times; see probes.go
//	stdin   "healed"     the fault is over
//	stdout  "recorded"   the clients have stopped, and every member has delivered the last revision and has the same hash
//	stdin   JSON         the persisted requests, as []model.EtcdRequest
//	stdout  "outcome"    followed by the results, as JSON
package main

import (
	"bufio"
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"log"
	"os"
	"sync"
	"time"

	"go.uber.org/zap"
	"golang.org/x/time/rate"

	"go.etcd.io/etcd/tests/v3/robustness/client"
	"go.etcd.io/etcd/tests/v3/robustness/identity"
	"go.etcd.io/etcd/tests/v3/robustness/model"
	"go.etcd.io/etcd/tests/v3/robustness/report"
	"go.etcd.io/etcd/tests/v3/robustness/traffic"
	"go.etcd.io/etcd/tests/v3/robustness/validate"
)

// These timeouts only end a hang.
const (
	validationTimeout = 4 * time.Minute
	recoveryTimeout   = 2 * time.Minute
)

// The number of revisions to write before the fault, and again after it.
const healthyRevisions = 60

var workloads = map[string]traffic.Traffic{
	"EtcdPutDeleteLease":     traffic.EtcdPutDeleteLease,
	"EtcdPut":                traffic.EtcdPut,
	"Kubernetes":             traffic.Kubernetes,
	"KubernetesCreateDelete": traffic.KubernetesCreateDelete,
}

// The result of each check: "Success", a failure with its reason, or "" if the validator skipped it.
type verdict struct {
	Assumptions   string `json:"assumptions"`
	Linearization string `json:"linearization"`
	Watch         string `json:"watch"`
	Serializable  string `json:"serializable"`
}

const illegal = "Failure: illegal"

type outcome struct {
	Verdict      verdict            `json:"verdict"`
	Mutants      map[string]verdict `json:"mutants"`
	Operations   int                `json:"operations"`
	Failed       int                `json:"failed"`
	StaleReads   int                `json:"staleReads"`
	Events       int                `json:"events"`
	ValidationMs int64              `json:"validationMs"`
}

func main() {
	name := flag.String("traffic", "", "the name of a workload")
	withMutants := flag.Bool("mutants", false, "also validate doctored copies of the history")
	onlyHashes := flag.Bool("hashes", false, "only compare the hashes of the endpoints")
	flag.Parse()
	if *onlyHashes {
		check(compareHashes(flag.Args()))
		return
	}
	workload, ok := workloads[*name]
	if !ok {
		log.Fatalf("unknown traffic %q", *name)
	}
	// The validator logs which event or read broke a guarantee.
	logger := must(zap.NewProduction(zap.IncreaseLevel(zap.ErrorLevel), zap.AddStacktrace(zap.PanicLevel)))
	// The framework's 200 ms would fail most requests on an overloaded machine, and each write with an unknown outcome
	// multiplies the states that the linearizability check must try.
	traffic.RequestTimeout = 5 * time.Second
	input := bufio.NewReader(os.Stdin)

	reports := record(logger, workload, flag.Args(), func(clients *client.ClientSet) {
		fmt.Println("running")
		serveProbes(input, clients)
	})
	check(compareHashes(flag.Args()))
	fmt.Println("recorded")
	var persisted []model.EtcdRequest
	check(json.NewDecoder(input).Decode(&persisted))

	result := count(reports)
	persisted = withoutIneffective(persisted)
	resolveFailedWrites(reports, persisted)
	narrowIntervals(reports)
	config := validate.Config{ExpectRevisionUnique: workload.ExpectUniqueRevision()}
	run := func(logger *zap.Logger, reports []report.ClientReport) verdict {
		result := validate.ValidateAndReturnVisualize(logger, config, reports, persisted, validationTimeout)
		return verdict{result.Assumptions.String(), result.Linearization.String(), result.Watch.String(), result.Serializable.String()}
	}
	start := time.Now()
	// A violation that a probe has seen is much faster to prove without the other reads.
	result.Verdict = run(zap.NewNop(), selectReads(reports, isProbe))
	if result.Verdict.Linearization != illegal {
		result.Verdict = run(logger, reports)
	}
	result.ValidationMs = time.Since(start).Milliseconds()
	if result.Verdict != (verdict{"Success", "Success", "Success", "Success"}) {
		file := must(os.CreateTemp("", "robustness-*.json"))
		check(json.NewEncoder(file).Encode(map[string]any{"reports": reports, "persisted": persisted}))
		log.Printf("the history is in %s", file.Name())
	} else if *withMutants {
		for name, mutate := range mutants {
			result.Mutants[name] = mutate(reports, func(doctored []report.ClientReport) verdict { return run(zap.NewNop(), doctored) })
		}
	}
	fmt.Printf("\noutcome %s\n", must(json.Marshal(result)))
}

// Runs the clients before, during and after the fault, and returns what they observed.
func record(logger *zap.Logger, workload traffic.Traffic, endpoints []string, fault func(*client.ClientSet)) []report.ClientReport {
	ctx := context.Background()
	clients := client.NewSet(identity.NewIDProvider(), time.Now())
	check(traffic.CheckEmptyDatabaseAtStart(ctx, logger, endpoints, clients))

	lastRevision := make(chan int64, 1)
	watched := make(chan error)
	go func() {
		watched <- client.CollectClusterWatchEvents(ctx, client.CollectClusterWatchEventsParam{
			Lg: logger, Endpoints: endpoints, MaxRevisionChan: lastRevision, ClientSet: clients,
		})
	}()

	var running sync.WaitGroup
	finish := make(chan struct{})
	load, watches := traffic.KeyValueMedium, traffic.WatchDefault
	limiter := rate.NewLimiter(rate.Limit(load.MaximalQPS), int(load.MaximalQPS))
	keys, objects := traffic.NewKeyStore(10, "key"), traffic.NewKubernetesStorage()
	check(traffic.SimulateKeyValueTraffic(ctx, &running, &load, endpoints, clients, workload, traffic.RunTrafficLoopParam{
		QPSLimiter: limiter, KeyStore: keys, Storage: objects, Finish: finish,
		IDs:                                clients.IdentityProvider(),
		LeaseIDStorage:                     identity.NewLeaseIDStorage(),
		NonUniqueRequestConcurrencyLimiter: traffic.NewConcurrencyLimiter(load.MaxNonUniqueRequestConcurrency),
	}))
	check(traffic.SimulateWatchTraffic(ctx, &running, &watches, endpoints, clients, workload, traffic.RunWatchLoopParam{
		QPSLimiter: limiter, KeyStore: keys, Storage: objects, Finish: finish, Config: watches, Logger: logger,
	}))
	compaction := traffic.CompactionDefault
	check(traffic.SimulateCompactionTraffic(ctx, &running, &compaction, endpoints, clients, workload, traffic.RunCompactLoopParam{
		Period: compaction.Period, Finish: finish,
	}))

	observer := must(clients.NewClient(endpoints[:1]))
	awaitWrites(observer)
	fault(clients)
	awaitWrites(observer)
	close(finish)
	running.Wait()

	// Requests that timed out may still commit, so the history ends with a write that succeeded.
	attempt := 0
	lastRevision <- retry("the last write", func(ctx context.Context) (int64, error) {
		attempt++
		response, err := observer.Put(ctx, "last", fmt.Sprint(attempt))
		if err != nil {
			return 0, err
		}
		return response.Header.Revision, nil
	})
	select {
	case err := <-watched:
		check(err)
	case <-time.After(recoveryTimeout):
		log.Fatal("a member did not deliver the last revision to its watch")
	}
	return clients.Reports()
}

// Waits until the clients have written healthyRevisions more. Counting work keeps a round meaningful on a slow machine.
func awaitWrites(observer *client.RecordingClient) {
	var first int64
	retry("the clients' progress", func(ctx context.Context) (int64, error) {
		response, err := observer.Get(ctx, "last")
		if err != nil {
			return 0, err
		}
		revision := response.Header.Revision
		if first == 0 {
			first = revision
		}
		if revision < first+healthyRevisions {
			return 0, fmt.Errorf("only %d revisions were written", revision-first)
		}
		return revision, nil
	})
}

func retry(what string, attempt func(context.Context) (int64, error)) int64 {
	for deadline := time.Now().Add(recoveryTimeout); ; time.Sleep(100 * time.Millisecond) {
		ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
		revision, err := attempt(ctx)
		cancel()
		if err == nil {
			return revision
		}
		if time.Now().After(deadline) {
			log.Fatalf("%s: %v", what, err)
		}
	}
}

func count(reports []report.ClientReport) outcome {
	result := outcome{Mutants: map[string]verdict{}}
	for _, each := range reports {
		result.Events += each.WatchEventCount()
		for _, operation := range each.KeyValue {
			request, response := operation.Input.(model.EtcdRequest), operation.Output.(model.MaybeEtcdResponse)
			result.Operations++
			if response.Error != "" {
				result.Failed++
			} else if request.Type == model.Range && request.Range.Revision != 0 {
				result.StaleReads++
			}
		}
	}
	return result
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}
