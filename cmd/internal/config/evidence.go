package config

import "github.com/moldtape/moldtape/store/evidence"

// TSAURL is the URL of a timestamp authority, which may hold a password. It accepts every text when it is parsed, because
// the error of a wrong value would repeat that text. checkEvidence checks it later, without showing it.
type TSAURL string

// UnmarshalText accepts every text.
func (u *TSAURL) UnmarshalText(text []byte) error {
	*u = TSAURL(text)
	return nil
}

// MarshalText returns the URL without its secrets.
func (u TSAURL) MarshalText() ([]byte, error) {
	if tsa := u.TSA(); tsa != nil {
		return []byte(tsa.String()), nil
	}
	return nil, nil
}

// TSA returns the authority, or nil if the key is not set.
func (u TSAURL) TSA() *evidence.TSA {
	tsa, _ := evidence.ParseTSA(string(u)) // Load has checked a key that is set.
	return tsa
}

func (c checker) checkEvidence() Faults {
	if _, err := evidence.ParseTSA(string(c.EvidenceTSA)); err != nil && c.EvidenceTSA != "" {
		return Faults{c.faultf("evidence_tsa", ": %v", err)}
	}
	return nil
}
