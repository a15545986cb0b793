// Package testserver replaces the package of this name in k8s.io/apiserver. With that package,
// Kubernetes' own storage tests start an etcd in their process. This one starts a program instead. So
// the tests can run with any server that takes etcd's flags. STORAGE_SERVER has its command, with one
// argument on each line.
package testserver

import (
	"context"
	"net"
	"net/url"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/kubernetes"
	"go.etcd.io/etcd/server/v3/embed"
	storagetesting "k8s.io/apiserver/pkg/storage/testing"
)

const startTimeout = 60 * time.Second

// NewTestConfig returns the settings of a server. A test may change them before it starts one. RunEtcd
// uses those that the storage tests change.
func NewTestConfig(testing.TB) *embed.Config {
	return embed.NewConfig()
}

// RunEtcd starts a server for one test, and returns a client that counts its requests, as the tests
// expect. Both end with the test.
func RunEtcd(t testing.TB, config *embed.Config) *kubernetes.Client {
	t.Helper()
	if config == nil {
		config = NewTestConfig(t)
	}
	endpoint, peer := freeURL(t), freeURL(t)
	command := strings.Split(os.Getenv("STORAGE_SERVER"), "\n")
	server := exec.Command(command[0], append(command[1:],
		"--name=default", "--data-dir="+t.TempDir(), "--unsafe-no-fsync", "--log-level=error",
		"--listen-client-urls="+endpoint, "--advertise-client-urls="+endpoint,
		"--listen-peer-urls="+peer, "--initial-advertise-peer-urls="+peer, "--initial-cluster=default="+peer,
		"--quota-backend-bytes="+strconv.FormatInt(config.QuotaBackendBytes, 10),
		"--watch-progress-notify-interval="+config.WatchProgressNotifyInterval.String(),
	)...)
	server.Stdout, server.Stderr = os.Stderr, os.Stderr
	if err := server.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = server.Process.Kill()
		_ = server.Wait()
	})
	waitUntilListening(t, endpoint)
	client, err := kubernetes.New(clientv3.Config{Endpoints: []string{endpoint}, DialTimeout: startTimeout})
	if err != nil {
		t.Fatal(err)
	}
	waitUntilServing(t, client)
	lists := storagetesting.NewKubernetesRecorder(client.Kubernetes)
	client.KV = storagetesting.NewKVRecorder(client.KV, lists)
	client.Kubernetes = lists
	return client
}

const firstPort, portCount = 24000, 8000

var portsTried atomic.Int32

// freeURL returns the URL of an unused port. It is below the ephemeral range, where the kernel could
// assign it to another socket before the server has started.
func freeURL(t testing.TB) string {
	for range portCount {
		address := "127.0.0.1:" + strconv.Itoa(firstPort+int(portsTried.Add(1))%portCount)
		if listener, err := net.Listen("tcp", address); err == nil {
			listener.Close()
			return "http://" + address
		}
	}
	t.Fatal("no port is free")
	return ""
}

// waitUntilListening must be called before the first connection of a client. If that connection were
// refused, the client would wait a second.
func waitUntilListening(t testing.TB, endpoint string) {
	address, err := url.Parse(endpoint)
	for deadline := time.Now().Add(startTimeout); err == nil; time.Sleep(5 * time.Millisecond) {
		connection, refused := net.Dial("tcp", address.Host)
		if refused == nil {
			connection.Close()
			return
		}
		if time.Now().After(deadline) {
			err = refused
		}
	}
	t.Fatal("the server does not listen: ", err)
}

// waitUntilServing returns when the server has a leader.
func waitUntilServing(t testing.TB, client *kubernetes.Client) {
	ctx, cancel := context.WithTimeout(context.Background(), startTimeout)
	defer cancel()
	for {
		_, err := client.KV.Get(ctx, "a")
		if err == nil {
			return
		}
		if ctx.Err() != nil {
			t.Fatal("the server does not answer: ", err)
		}
	}
}
