package config

import (
	"errors"
	"fmt"
	"strings"

	"github.com/moldtape/moldtape/moldcast/recovery"
)

// Service is the Address of a request server, followed by the options of a venue's protocol.
type Service string

// UnmarshalText implements encoding.TextUnmarshaler.
func (s *Service) UnmarshalText(text []byte) error {
	addr, options, hasOptions := strings.Cut(string(text), ",")
	if _, ok := ParseAddress(addr); !ok || hasOptions && addr == "" {
		return errors.New("want a unicast HOST:PORT, such as 0.0.0.0:26401")
	}
	*s = Service(text)
	_, err := recovery.ParseOptions(options)
	if err == recovery.ErrUnknownOption {
		return fmt.Errorf("%w; want answers=G:P, login=FILE, product=N, channel=N or schema=NAME", err)
	}
	return err
}

// Address returns HOST:PORT.
func (s Service) Address() Address {
	addr, _, _ := strings.Cut(string(s), ",")
	return Address(addr)
}

// Options returns what follows HOST:PORT.
func (s Service) Options() recovery.Options {
	options, _ := recovery.ParseOptions(string(s[len(s.Address()):])) // UnmarshalText has checked them.
	return options
}

// checkService finds options for a command that speaks only MoldUDP64.
func (c *Config) checkService(command string) Faults {
	if command == "retransmit" || command == "replay" || c.RetransmitListen.Options().String() == "" {
		return nil
	}
	return Faults{c.faultf("retransmit_listen", ": %s answers only in MoldUDP64; want HOST:PORT alone, or use `retransmit --feed`", command)}
}
