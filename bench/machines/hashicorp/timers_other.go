//go:build !linux

package main

import "time"

// Only Linux runs with delays.
func waitUntil(time.Time) {}

func sharpenTimers() {}
