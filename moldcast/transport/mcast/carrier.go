package mcast

import (
	"fmt"
	"net"
	"sync/atomic"
	"time"
)

// carriers caches which interfaces of this host are up and have a carrier, for health checks that must never block. A
// goroutine refreshes it in the background, because the driver of a failing card can block net.Interfaces for seconds.
var carriers struct {
	isBusy    atomic.Bool                     // set during a refresh and for half a second after it
	isRunning atomic.Pointer[map[string]bool] // by the name of the interface; nil before the first refresh
}

// InterfaceFault returns an error if the interface with that name is down or does not exist. It answers from the cache and
// starts a refresh if one is due, so it never waits. A caller that polls thus sees a change one call later.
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
	const refreshPause = linkRetry / 2
	defer time.AfterFunc(refreshPause, func() { carriers.isBusy.Store(false) })
	all, err := net.Interfaces()
	if err != nil {
		return // The old list stays. A dead interface is still noticed, because nothing arrives on it.
	}
	isRunning := map[string]bool{}
	for _, ifi := range all {
		isRunning[ifi.Name] = running(&ifi)
	}
	carriers.isRunning.Store(&isRunning)
}
