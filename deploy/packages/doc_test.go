// Package packages_test builds the packages for this machine and installs the deb into a throw-away root.
package packages_test
