package mcast

import (
	"fmt"

	"golang.org/x/sys/unix"
)

// checkCard returns an error unless the network card of an interface puts a hardware timestamp on every received packet,
// which "timestamps: nic" needs. It never changes that setting, because the PTP daemon ptp4l shares it.
func checkCard(iface string) error {
	fd, err := packetSocket()
	if err != nil {
		return err
	}
	defer unix.Close(fd)
	setting, err := unix.IoctlGetHwTstamp(fd, iface)
	if err != nil {
		return fmt.Errorf("%w %s has no hardware timestamps (%w): see ethtool -T %[2]s, or remove timestamps: nic", ErrInterface, iface, err)
	}
	if setting.Rx_filter != unix.HWTSTAMP_FILTER_ALL {
		return fmt.Errorf("%w %s does not stamp all received packets: run hwstamp_ctl -i %[2]s -r 1 -t %d, or give ptp4l hwts_filter full", ErrInterface, iface, setting.Tx_type)
	}
	return nil
}
