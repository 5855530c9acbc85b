//go:build !linux

// Package diskspace says how much room a disk has left.
package diskspace

import (
	"math"
	"os"
)

// Free is not known here.
func Free(string) (uint64, error) { return math.MaxInt64, nil }

// Measure returns an unknown capacity here.
func Measure(string) (Volume, error) { return Volume{}, nil }

// Allocate does nothing here.
func Allocate(*os.File, int64) error { return nil }
