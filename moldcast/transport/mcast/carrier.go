package mcast

import (
	"fmt"
	"net"
	"sync/atomic"
	"time"
)

// carriers is the latest list of this host's interfaces. It is read in the background,
// because the driver of a failing card can block that call for seconds.
var carriers struct {
	isBusy    atomic.Bool // during a reading and its pause
	isRunning atomic.Pointer[map[string]bool]
}

// InterfaceFault returns an error if the interface with that name is down or does not exist.
// It does not wait. The result is at most a second older than the previous call.
func InterfaceFault(name string) error {
	if name == "" {
		return nil
	}
	if !carriers.isBusy.Swap(true) {
		go readCarriers()
	}
	known := carriers.isRunning.Load()
	if known == nil {
		return nil
	}
	switch isRunning, exists := (*known)[name]; {
	case !exists:
		return fmt.Errorf("interface %s does not exist", name)
	case !isRunning:
		return fmt.Errorf("interface %s is down", name)
	}
	return nil
}

func readCarriers() {
	defer time.AfterFunc(linkRetry/2, func() { carriers.isBusy.Store(false) })
	all, err := net.Interfaces()
	if err != nil {
		return // The lines still report their silence.
	}
	isRunning := map[string]bool{}
	for _, ifi := range all {
		isRunning[ifi.Name] = running(&ifi)
	}
	carriers.isRunning.Store(&isRunning)
}
