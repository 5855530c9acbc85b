//go:build !linux

package child

func hideMemory() error { return nil }
