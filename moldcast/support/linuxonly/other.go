//go:build !linux

package linuxonly

func _() {
	"moldtape needs Linux; use a Linux host, container or virtual machine, or build for one with GOOS=linux"
}
