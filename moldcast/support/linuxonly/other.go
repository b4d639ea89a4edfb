//go:build !linux

package linuxonly

func _() {
	"moldtape needs Linux; use a Linux container or virtual machine"
}
