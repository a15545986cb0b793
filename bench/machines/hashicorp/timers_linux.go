package main

import (
	"syscall"
	"time"
)

// Go's own timers are too coarse for delays below a millisecond.
func waitUntil(dueAt time.Time) {
	for time.Now().Before(dueAt) {
		remaining := syscall.NsecToTimespec(max(0, time.Until(dueAt).Nanoseconds()))
		syscall.Nanosleep(&remaining, nil)
	}
}

// By default, the kernel may wake the calling thread 50 µs late.
func sharpenTimers() {
	syscall.RawSyscall(syscall.SYS_PRCTL, syscall.PR_SET_TIMERSLACK, 1, 0)
}
