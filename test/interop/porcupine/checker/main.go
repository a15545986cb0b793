// Checks a history of transactions for linearizability with Porcupine. Reads a JSON array from standard input (see
// ../transactions.ts), and prints "Ok", "Illegal", or "Unknown" if the search timed out.
package main

import (
	"encoding/json"
	"fmt"
	"log"
	"maps"
	"math"
	"os"
	"slices"
	"time"

	"github.com/anishathalye/porcupine"
)

const searchTimeout = time.Minute

// Maps keys to values. The empty value stands for an absent key.
type store map[string]string

type transaction struct {
	Partition string
	CallNs    int64
	// Nil if there was no response, in which case the transaction may take effect at any later time.
	ReturnNs                         *int64
	Succeeded                        *bool
	Compare, Success, Failure, Reads store
}

func (s store) matches(expected store) bool {
	for key, value := range expected {
		if s[key] != value {
			return false
		}
	}
	return true
}

func step(state, input, _ any) (bool, any) {
	before, txn := state.(store), input.(transaction)
	succeeded := before.matches(txn.Compare)
	if !before.matches(txn.Reads) || (txn.Succeeded != nil && *txn.Succeeded != succeeded) {
		return false, before
	}
	after := maps.Clone(before)
	if succeeded {
		maps.Copy(after, txn.Success)
	} else {
		maps.Copy(after, txn.Failure)
	}
	maps.DeleteFunc(after, func(_, value string) bool { return value == "" })
	return true, after
}

func partition(history []porcupine.Operation) [][]porcupine.Operation {
	partitions := map[string][]porcupine.Operation{}
	for _, operation := range history {
		name := operation.Input.(transaction).Partition
		partitions[name] = append(partitions[name], operation)
	}
	return slices.Collect(maps.Values(partitions))
}

func main() {
	var transactions []transaction
	decoder := json.NewDecoder(os.Stdin)
	decoder.DisallowUnknownFields()
	if err := decoder.Decode(&transactions); err != nil {
		log.Fatal(err)
	}
	if len(transactions) == 0 {
		log.Fatal("the history is empty")
	}
	var history []porcupine.Operation
	for _, txn := range transactions {
		operation := porcupine.Operation{Input: txn, Call: txn.CallNs, Return: math.MaxInt64}
		if txn.ReturnNs != nil {
			operation.Return = *txn.ReturnNs
		}
		history = append(history, operation)
	}
	model := porcupine.Model{
		Partition: partition,
		Init:      func() any { return store{} },
		Step:      step,
		Equal:     func(a, b any) bool { return maps.Equal(a.(store), b.(store)) },
	}
	fmt.Print(porcupine.CheckOperationsTimeout(model, history, searchTimeout))
}
