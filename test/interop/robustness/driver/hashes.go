package main

import (
	"context"

	"go.etcd.io/etcd/tests/v3/framework/e2e"
	"go.etcd.io/etcd/tests/v3/robustness/client"
)

// A process that the caller manages. The hash check needs only its endpoint.
type externalMember struct {
	e2e.EtcdProcess
	endpoint string
}

func (member externalMember) EndpointsGRPC() []string { return []string{member.endpoint} }

// Runs the framework's final check: all members must have the same revision, compact revision and hash.
func compareHashes(endpoints []string) error {
	var cluster e2e.EtcdProcessCluster
	for _, endpoint := range endpoints {
		cluster.Procs = append(cluster.Procs, externalMember{endpoint: endpoint})
	}
	ctx, cancel := context.WithTimeout(context.Background(), recoveryTimeout)
	defer cancel()
	return client.CheckEndOfTestHashKV(ctx, &cluster)
}
