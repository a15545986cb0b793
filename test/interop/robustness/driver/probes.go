package main

import (
	"bufio"
	"context"
	"fmt"
	"log"
	"strings"
	"sync"

	"github.com/anishathalye/porcupine"

	"go.etcd.io/etcd/tests/v3/robustness/client"
	"go.etcd.io/etcd/tests/v3/robustness/model"
	"go.etcd.io/etcd/tests/v3/robustness/traffic"
)

// No workload uses this key. It is PROBE_KEY in driver.ts.
const probeKey = "probe"

// Sends the caller's probes until the fault is over. A probe is a request that a schedule needs at an exact moment and on
// a certain member. It is recorded in the history like any other.
//
//	stdin   "ID put ENDPOINT"    writes a value that consists of the key and the ID
//	stdin   "ID get ENDPOINT"    reads the key linearizably
//	stdout  "probe ID succeeded", or "probe ID failed" with the error
func serveProbes(input *bufio.Reader, clients *client.ClientSet) {
	var pending sync.WaitGroup
	defer pending.Wait()
	for {
		line := strings.TrimSpace(must(input.ReadString('\n')))
		if line == "healed" {
			return
		}
		var id, method, endpoint string
		must(fmt.Sscan(line, &id, &method, &endpoint))
		// Probes may overlap, but the requests of one client may not.
		prober := must(clients.NewClient([]string{endpoint}))
		pending.Go(func() {
			defer prober.Close()
			if err := probe(prober, method, id); err != nil {
				fmt.Printf("probe %s failed: %v\n", id, err)
			} else {
				fmt.Printf("probe %s succeeded\n", id)
			}
		})
	}
}

func probe(prober *client.RecordingClient, method, id string) (err error) {
	ctx, cancel := context.WithTimeout(context.Background(), traffic.RequestTimeout)
	defer cancel()
	switch method {
	case "put":
		_, err = prober.Put(ctx, probeKey, probeKey+id)
	case "get":
		_, err = prober.Get(ctx, probeKey)
	default:
		log.Fatalf("unknown probe %q", method)
	}
	return err
}

func isProbe(read porcupine.Operation) bool {
	return read.Input.(model.EtcdRequest).Range.Start == probeKey
}
