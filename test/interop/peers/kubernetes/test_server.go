// Package testserver replaces the package of the same name in k8s.io/apiserver, with which Kubernetes'
// storage tests start an embedded etcd. The replacement starts an external process instead, so that the
// tests can run against any server that accepts etcd's flags. STORAGE_SERVER holds the command line,
// one argument per line.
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

// RunEtcd starts a server for one test, and returns a client that counts its requests, as the tests
// expect. Both are closed when the test ends. It honors only the settings that the storage tests change.
func RunEtcd(t testing.TB, changes ...func(*embed.Config)) *kubernetes.Client {
	t.Helper()
	config := embed.NewConfig()
	for _, change := range changes {
		change(config)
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

// freeURL returns the URL of an unused port. The port is below the ephemeral range, so that the kernel
// cannot assign it to another socket before the server has started.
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

// waitUntilListening must be called before a client first connects. If that connection were refused,
// the client would back off for a second.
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

// waitUntilServing blocks until the server has a leader.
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
