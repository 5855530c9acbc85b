//go:build !unix

package userfile

import "io/fs"

func owned(fs.FileInfo) bool { return true }
