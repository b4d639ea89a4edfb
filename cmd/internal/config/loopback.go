package config

import (
	"github.com/moldtape/moldtape/moldcast/transport/admit"
	"github.com/moldtape/moldtape/retransmit"
)

// LoopbackOnly returns a fault for each server that listens where other hosts can reach it, but must refuse them all, because
// it has neither an allow list nor passwords. Load accepts such a configuration, because a node must record even so.
// The caller reads the file http_config, and reports in httpHasPasswords what it has found.
func (c *Config) LoopbackOnly(httpHasPasswords bool) (faults Faults) {
	const refusal = ": other hosts are refused, because only loopback is served by default; "
	check := func(path string, addr Address, hasPasswords bool, otherWay string) {
		if addr.isForOtherHosts() && admit.Networks(c.Allow, hasPasswords) == nil {
			faults = append(faults, c.faultf(path, refusal+"name their networks with --allow or the key allow%s", otherWay))
		}
	}
	check("http", c.HTTP, httpHasPasswords, ", or set passwords with http_config")
	for _, s := range append([]Services{c.Shared()}, c.ChannelServices()...) {
		check(s.Path+"retransmit_listen", s.Requests.Address(), s.Requests.hasPasswords(s.Feed), "")
		check(s.Path+"recovery_listen", s.Streams, c.RecoveryUsers != "", ", or set passwords with recovery_users")
		for _, port := range s.SnapshotListen {
			logins := port.Service
			if !logins.hasLogin() { // A port without its own login uses that of the request server.
				logins = s.Requests
			}
			check(s.Path+"snapshot_listen", port.Service.Address(), logins.hasPasswords(s.Feed), ", or set passwords with ,login=FILE")
		}
	}
	if c.AckListen.isForOtherHosts() && admit.Networks(c.AckAllow, c.AckKey != "") == nil {
		faults = append(faults, c.faultf("ack_listen", refusal+"name their networks with the key ack_allow, or set ack_key"))
	}
	return faults
}

func (a Address) isForOtherHosts() bool { return a != "" && !a.IsLoopback() }

// hasPasswords reports whether a server has a file of logins, each with a password. Other checks report a wrong file.
func (s Service) hasPasswords(feed string) bool {
	if !s.hasLogin() {
		return false
	}
	users, _ := retransmit.ReadVenueUsers(feed, s.Options().LoginFile, nil)
	return users.HavePasswords()
}
