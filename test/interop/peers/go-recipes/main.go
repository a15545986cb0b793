// Runs one recipe of etcd's Go client, or of go-zero, and prints what it sees.
// The recipes that hold or observe something run until they are killed.
//
//	go-recipes RECIPE ENDPOINT NAME
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"time"

	"github.com/zeromicro/go-zero/core/discov"
	"github.com/zeromicro/go-zero/core/logx"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	recipe "go.etcd.io/etcd/client/v3/experimental/recipes"
	"go.etcd.io/etcd/client/v3/naming/resolver"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/status"
)

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func hold(err error) {
	fmt.Println(must("held", err))
	time.Sleep(time.Hour)
}

func main() {
	endpoints, name := []string{os.Args[2]}, os.Args[3]
	client := must(clientv3.New(clientv3.Config{Endpoints: endpoints}))
	session := must(concurrency.NewSession(client))
	ctx := context.Background()
	switch os.Args[1] {
	case "lock":
		hold(concurrency.NewMutex(session, name).Lock(ctx))
	case "campaign":
		hold(concurrency.NewElection(session, name).Campaign(ctx, "go"))
	case "read-lock":
		hold(recipe.NewRWMutex(session, name).RLock())
	case "write-lock":
		hold(recipe.NewRWMutex(session, name).Lock())
	case "leader":
		fmt.Println(string(must(concurrency.NewElection(session, name).Leader(ctx)).Kvs[0].Value))
	case "observe":
		for response := range concurrency.NewElection(session, name).Observe(ctx) {
			fmt.Println(string(response.Kvs[0].Value))
		}
	case "resolve":
		fmt.Println(checkHealth(client, name))
	case "go-zero":
		logx.Disable()
		fmt.Println(must(discov.NewSubscriber(endpoints, name)).Values())
	default:
		log.Fatal("unknown recipe ", os.Args[1])
	}
}

// checkHealth calls the service that gRPC's etcd resolver finds under a name, and returns the status of the call.
func checkHealth(client *clientv3.Client, name string) string {
	plaintext := grpc.WithTransportCredentials(insecure.NewCredentials())
	connection := must(grpc.NewClient("etcd:///"+name, grpc.WithResolvers(must(resolver.NewBuilder(client))), plaintext))
	ctx, cancel := context.WithTimeout(context.Background(), 3*time.Second)
	defer cancel()
	_, err := grpc_health_v1.NewHealthClient(connection).Check(ctx, &grpc_health_v1.HealthCheckRequest{})
	return status.Code(err).String()
}
