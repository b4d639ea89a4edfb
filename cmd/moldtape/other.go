//go:build !linux

package main

// This import ends the build at once, before Go has fetched and compiled the libraries.
import _ "github.com/moldtape/moldtape/moldcast/support/linuxonly"

func main() {}
