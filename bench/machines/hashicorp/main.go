// One member of the hashicorp/raft side of ../comparison.ts. It keeps balances in a map, and its log in raft-wal, which
// syncs every append. ../member.ts is its counterpart, and ../load.ts describes the requests.
package main

import (
	"encoding/json"
	"io"
	"log"
	"maps"
	"math/rand/v2"
	"net"
	"os"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
	wal "github.com/hashicorp/raft-wal"
)

const accountCount = 10_000

type credit struct {
	Account string `json:"account"`
	Amount  int64  `json:"amount"`
}

type ledger struct {
	mutex    sync.RWMutex
	balances map[string]int64
}

func (l *ledger) Apply(entry *raft.Log) any {
	var command credit
	check(json.Unmarshal(entry.Data, &command))
	l.mutex.Lock()
	defer l.mutex.Unlock()
	l.balances[command.Account] += command.Amount
	return l.balances[command.Account]
}

func (l *ledger) balance(account string) int64 {
	l.mutex.RLock()
	defer l.mutex.RUnlock()
	return l.balances[account]
}

func (l *ledger) Snapshot() (raft.FSMSnapshot, error) {
	return snapshot(maps.Clone(l.balances)), nil
}

func (l *ledger) Restore(source io.ReadCloser) error {
	defer source.Close()
	l.mutex.Lock()
	defer l.mutex.Unlock()
	clear(l.balances)
	return json.NewDecoder(source).Decode(&l.balances)
}

type snapshot map[string]int64

func (s snapshot) Persist(sink raft.SnapshotSink) error {
	if err := json.NewEncoder(sink).Encode(s); err != nil {
		return err
	}
	return sink.Close()
}

func (snapshot) Release() {}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func openNode(directory, address string, addresses []string, state *ledger) *raft.Raft {
	config := raft.DefaultConfig()
	config.LocalID = raft.ServerID(address)
	config.LogOutput = io.Discard
	// The largest batches that the library allows, which is its best setting under load.
	config.BatchApplyCh = true
	config.MaxAppendEntries = 1024

	check(os.MkdirAll(directory, 0o700))
	store, err := wal.Open(directory)
	check(err)
	delays := readDelays()
	cached, err := raft.NewLogCache(4096, delayedStore{store, delays})
	check(err)
	snapshots, err := raft.NewFileSnapshotStore(directory, 1, io.Discard)
	check(err)
	listener, err := net.Listen("tcp", address)
	check(err)
	transport := raft.NewNetworkTransport(delayedStream{listener, delays}, 3, 10*time.Second, io.Discard)

	var members raft.Configuration
	for _, each := range addresses {
		members.Servers = append(members.Servers, raft.Server{ID: raft.ServerID(each), Address: raft.ServerAddress(each)})
	}
	check(raft.BootstrapCluster(config, cached, store, snapshots, transport, members))
	node, err := raft.NewRaft(config, state, cached, store, snapshots, transport)
	check(err)
	return node
}

type request struct {
	Operation  string `json:"operation"`
	Callers    int    `json:"callers"`
	DurationMs int    `json:"durationMs"`
}

func measure(call func(account string), load request) float64 {
	var calls atomic.Int64
	var callers sync.WaitGroup
	startedAt := time.Now()
	duration := time.Duration(load.DurationMs) * time.Millisecond
	for range load.Callers {
		callers.Go(func() {
			var own int64
			for ; time.Since(startedAt) < duration; own++ {
				call("account-" + strconv.Itoa(rand.IntN(accountCount)))
			}
			calls.Add(own)
		})
	}
	callers.Wait()
	return float64(calls.Load()) / time.Since(startedAt).Seconds()
}

func main() {
	state := &ledger{balances: map[string]int64{}}
	node := openNode(os.Args[1], os.Args[2], strings.Split(os.Args[3], ","), state)
	calls := map[string]func(string){
		"write": func(account string) {
			command, err := json.Marshal(credit{account, 1})
			check(err)
			check(node.Apply(command, 0).Error())
		},
		"linearizable": func(account string) {
			check(node.VerifyLeader().Error())
			state.balance(account)
		},
		"eventual": func(account string) { state.balance(account) },
	}
	for node.Leader() == "" {
		time.Sleep(10 * time.Millisecond)
	}

	requests, responses := json.NewDecoder(os.Stdin), json.NewEncoder(os.Stdout)
	check(responses.Encode(map[string]any{}))
	for load := (request{}); requests.Decode(&load) == nil; {
		perSecond := 0.0
		if node.State() == raft.Leader {
			perSecond = measure(calls[load.Operation], load)
		}
		check(responses.Encode(map[string]float64{"perSecond": perSecond}))
	}
}
