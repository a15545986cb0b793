// The delays of ../../replicas/delays.c. Go makes its system calls itself, so a preloaded library cannot reach them.
package main

import (
	"encoding/binary"
	"net"
	"os"
	"runtime"
	"slices"
	"time"

	"github.com/hashicorp/raft"
)

// delays are zero unless DELAYS_FILE is set.
type delays struct {
	oneWay, sync time.Duration
	writes       chan delayedWrite
}

type delayedWrite struct {
	dueAt      time.Time
	connection net.Conn
	data       []byte
}

func readDelays() *delays {
	file, isSet := os.LookupEnv("DELAYS_FILE")
	if !isSet {
		return &delays{}
	}
	data, err := os.ReadFile(file)
	check(err)
	microsecondsAt := func(offset int) time.Duration {
		return time.Duration(binary.NativeEndian.Uint32(data[offset:])) * time.Microsecond
	}
	d := &delays{oneWay: microsecondsAt(0) / 2, sync: microsecondsAt(4), writes: make(chan delayedWrite, 4096)}
	go d.deliver()
	return d
}

// All writes have the same delay, so the channel is in the order of their deadlines.
func (d *delays) deliver() {
	runtime.LockOSThread()
	sharpenTimers()
	for write := range d.writes {
		waitUntil(write.dueAt)
		// The connection's reader notices an error too.
		write.connection.Write(write.data)
	}
}

type delayedStore struct {
	raft.LogStore
	*delays
}

func (s delayedStore) StoreLogs(entries []*raft.Log) error {
	dueAt := time.Now().Add(s.sync)
	err := s.LogStore.StoreLogs(entries)
	waitUntil(dueAt)
	return err
}

// delayedStream is a raft.StreamLayer.
type delayedStream struct {
	net.Listener
	*delays
}

func (s delayedStream) Accept() (net.Conn, error) {
	return s.wrap(s.Listener.Accept())
}

func (s delayedStream) Dial(address raft.ServerAddress, timeout time.Duration) (net.Conn, error) {
	return s.wrap(net.DialTimeout("tcp", string(address), timeout))
}

func (d *delays) wrap(connection net.Conn, err error) (net.Conn, error) {
	if err != nil || d.oneWay == 0 {
		return connection, err
	}
	return delayedConnection{connection, d}, nil
}

type delayedConnection struct {
	net.Conn
	*delays
}

func (c delayedConnection) Write(data []byte) (int, error) {
	c.writes <- delayedWrite{time.Now().Add(c.oneWay), c.Conn, slices.Clone(data)}
	return len(data), nil
}
