package recovery

// This file has the messages of Cboe's Gap Request Proxy, for our client and our server. A client logs in over TCP and
// requests a range of one unit (a part of the feed with its own sequence numbers). The response only accepts or refuses.
// The messages themselves come on a multicast group.
//
// See: Cboe US Equities/Options Multicast Depth of Book 2.41.66. A frame has the header of the feed: size u16, count u8,
// unit u8 and sequence u32, of which the last two are 0. Each message begins with its length and its type, a byte each.

const (
	cboeHeader = 8

	// The types of messages.
	cboeLogin, cboeLoginResponse, cboeGapRequest, cboeGapResponse = 1, 2, 3, 4
)

// cboeSizes has the least size of each type of message. Newer versions may append fields. The last six types
// belong to the snapshots of spin.go, which use the same frames.
var cboeSizes = map[byte]int{
	cboeLogin: 22, cboeLoginResponse: 3, cboeGapRequest: 9, cboeGapResponse: 10,
	cboeImageAvailable: 6, CboeOrders: 6, cboeSpinResponse: 11,
	CboeDefinitions: 6, cboeDefinitionResponse: 11, cboeDefinitionsFinished: 2,
}

// CboeLoginStatus answers a login.
type CboeLoginStatus byte

// The values of CboeLoginStatus.
const (
	CboeLoggedIn      CboeLoginStatus = 'A'
	CboeNotAuthorized CboeLoginStatus = 'N'
	CboeSessionInUse  CboeLoginStatus = 'B'
	CboeNoSession     CboeLoginStatus = 'S'
)

func (s CboeLoginStatus) String() string {
	return statusText(s, map[CboeLoginStatus]string{
		CboeLoggedIn:      "accepted",
		CboeNotAuthorized: "the user or the password is wrong",
		CboeSessionInUse:  "the session is in use",
		CboeNoSession:     "the session sub ID is unknown",
	})
}

// CboeStatus answers a request. Every value but CboeAccepted refuses it.
type CboeStatus byte

// The values of CboeStatus.
const (
	CboeAccepted    CboeStatus = 'A'
	CboeOutOfRange  CboeStatus = 'O'
	CboeTooMany     CboeStatus = 'C'
	CboeSecondQuota CboeStatus = 'S'
	CboeMinuteQuota CboeStatus = 'M'
	CboeDayQuota    CboeStatus = 'D'
	CboeNoUnit      CboeStatus = 'I'
	CboeUnitDown    CboeStatus = 'U'
)

func (s CboeStatus) String() string {
	return statusText(s, map[CboeStatus]string{
		CboeAccepted:    "accepted",
		CboeOutOfRange:  "the range is too new or too old",
		CboeTooMany:     "the range is too long",
		CboeSecondQuota: "the quota of this second is spent",
		CboeMinuteQuota: "the quota of this minute is spent",
		CboeDayQuota:    "the quota of this day is spent",
		CboeNoUnit:      "the unit is unknown",
		CboeUnitDown:    "the unit is down",
	})
}

type (
	// CboeHeartbeat is a frame without messages. Its unit is 0 on TCP.
	CboeHeartbeat struct{ Unit uint8 }

	// CboeLogin is the first message of a client.
	CboeLogin struct{ Login Login }

	// CboeLoginResponse answers a CboeLogin.
	CboeLoginResponse struct{ Status CboeLoginStatus }

	// CboeRequest requests messages. The range may cross the point at which the 32-bit sequence numbers return to 1.
	CboeRequest struct {
		Unit  uint8
		First uint32
		Count uint16
	}

	// CboeResponse answers a CboeRequest.
	CboeResponse struct {
		Request CboeRequest
		Status  CboeStatus
	}

	// CboeOther is a message of another type. Body points into the frame.
	CboeOther struct {
		Type byte
		Body []byte
	}
)

// SplitCboe cuts the stream of either direction into frames.
func SplitCboe(data []byte, atEOF bool) (int, []byte, error) {
	return splitSized(data, cboeHeader, atEOF)
}

// ParseCboe returns the messages of a frame of SplitCboe.
func ParseCboe(b []byte) ([]Message, error) {
	if len(b) < cboeHeader {
		return nil, malformed("a frame is shorter than its header")
	}
	var messages []Message
	count, rest := b[2], b[cboeHeader:]
	if count == 0 {
		messages = append(messages, CboeHeartbeat{Unit: b[3]})
	}
	for range count {
		if len(rest) < 2 || int(rest[0]) > len(rest) || int(rest[0]) < max(2, cboeSizes[rest[1]]) {
			return nil, malformed("a message has a wrong length")
		}
		messages = append(messages, parseCboeMessage(rest[:rest[0]]))
		rest = rest[rest[0]:]
	}
	if unpadded(rest) != "" { // Padding is tolerated.
		return nil, malformed("%d bytes follow the last message", len(rest))
	}
	return messages, nil
}

func parseCboeMessage(m []byte) Message {
	switch m[1] {
	case cboeLogin:
		return CboeLogin{Login{SubID: unpadded(m[2:6]), User: unpadded(m[6:10]), Password: unpadded(m[12:22])}}
	case cboeLoginResponse:
		return CboeLoginResponse{CboeLoginStatus(m[2])}
	case cboeGapRequest:
		return parseCboeRange(m)
	case cboeGapResponse:
		return CboeResponse{parseCboeRange(m), CboeStatus(m[9])}
	case CboeOrders, CboeDefinitions:
		return CboeSpinRequest{m[1], le.Uint32(m[2:])}
	}
	return CboeOther{m[1], m[2:]}
}

func parseCboeRange(m []byte) CboeRequest {
	return CboeRequest{Unit: m[2], First: le.Uint32(m[3:]), Count: le.Uint16(m[7:])}
}

// appendCboeHeader appends the header of a frame whose messages have size bytes.
func appendCboeHeader(dst []byte, count byte, size int) []byte {
	dst = le.AppendUint16(dst, uint16(cboeHeader+size))
	return append(dst, count, 0, 0, 0, 0, 0)
}

// beginCboe appends the headers of a frame and of its only message.
func beginCboe(dst []byte, kind byte) []byte {
	return append(appendCboeHeader(dst, 1, cboeSizes[kind]), byte(cboeSizes[kind]), kind)
}

// Append implements Message.
func (m CboeOther) Append(dst []byte) []byte {
	size := 2 + len(m.Body)
	dst = append(appendCboeHeader(dst, 1, size), byte(size), m.Type)
	return append(dst, m.Body...)
}

// Append implements Message.
func (m CboeHeartbeat) Append(dst []byte) []byte {
	return append(dst, cboeHeader, 0, 0, m.Unit, 0, 0, 0, 0)
}

// Append implements Message.
func (m CboeLogin) Append(dst []byte) []byte {
	dst = beginCboe(dst, cboeLogin)
	dst = appendText(dst, m.Login.SubID, 4, ' ')
	dst = appendText(dst, m.Login.User, 4, ' ')
	dst = append(dst, "  "...)
	return appendText(dst, m.Login.Password, 10, ' ')
}

// Append implements Message.
func (m CboeLoginResponse) Append(dst []byte) []byte {
	return append(beginCboe(dst, cboeLoginResponse), byte(m.Status))
}

// Append implements Message.
func (m CboeRequest) Append(dst []byte) []byte { return m.appendRange(beginCboe(dst, cboeGapRequest)) }

func (m CboeRequest) appendRange(dst []byte) []byte {
	dst = append(dst, m.Unit)
	dst = le.AppendUint32(dst, m.First)
	return le.AppendUint16(dst, m.Count)
}

// Append implements Message.
func (m CboeResponse) Append(dst []byte) []byte {
	dst = m.Request.appendRange(beginCboe(dst, cboeGapResponse))
	return append(dst, byte(m.Status))
}
