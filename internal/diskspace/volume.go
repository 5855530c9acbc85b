package diskspace

// Volume is the capacity of a file system. A total of 0 is unknown or unlimited.
type Volume struct{ Bytes, Inodes Amount }

// Amount is how much of a resource exists, and how much of it this user can still take.
type Amount struct{ Total, Free uint64 }
