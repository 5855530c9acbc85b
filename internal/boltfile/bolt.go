package boltfile

import (
	"fmt"
	"runtime/debug"
)

// Guard calls f, which uses BoltDB, and returns [ErrDamaged] where a damaged file
// makes it panic or reads beyond the mapped memory. It does not help on other
// goroutines than f's: verify the file first.
func Guard(f func() error) (err error) {
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() {
		if r := recover(); r != nil {
			err = fmt.Errorf("%w: it cannot be read; restore it from a backup", ErrDamaged)
		}
	}()
	return f()
}
