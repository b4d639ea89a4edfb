// Package soup implements SoupBinTCP 3.0 and 4.1, the protocol of recovery
// streams. It has a client state machine and the frames of a server. It owns no
// socket, goroutine, lock or clock.
//
// A frame is a big-endian u16 length, a type byte and a payload. The length
// counts the type byte. Numbers in a payload are ASCII.
//
//	client  L  login: user[6] password[10] session[10] sequence[20], in 4.1 also timeout[5]
//	        R  heartbeat    O  logout    U, +  ignored
//	server  A  accepted: session[10] sequence[20]    J  rejected: a Code
//	        S  message    H  heartbeat    Z  end of session    +  debug text    U  snapshot, packet
//
// Numbers and session names are sent padded with spaces on the left. Every field is
// accepted with spaces or zero bytes on either side.
//
// Messages carry no numbers, so a server cannot skip any. While it waits for
// missing messages, it sends the debug text "gap FROM..TO" once. If they are
// lost, it sends "hole FROM..TO" and closes. The client then logs in at TO+1.
//
// A take is what a sender has sent between two of its restarts, each of which reuses the sequence numbers.
// "unchecked FROM..TO" says that the server may have mixed two takes in that range. The text precedes those messages,
// and applies until the next such text or "unchecked none".
//
// # Snapshots
//
// Snapshots are our extension. A snapshot at N is an application's state after
// all messages below N. A client requests one through its user name; see
// SnapshotLogin. It gets the newest snapshot at or below the sequence of its
// login, or the newest of all for 0. Frame A carries N, and U frames with these
// payloads precede the messages. Their integers are big-endian.
//
//	B  N u64, size u64, sha256[32]   begin
//	D  offset u64, 1 to 65525 bytes  data, in order
//	E  size u64                      end
//	N                                no snapshot; the messages begin at the start
//
// # Packets
//
// Packets are our second extension. They let a client store a venue's datagrams
// as they were sent. The client requests them with a debug frame that directly
// precedes its login. The text is "moldtape packets " and a [Take] in at most 2048
// bytes of JSON. The times are in ns since 1970.
//
//	moldtape packets {"channel":"bzx.3","feed":{"name":"cboe-pitch","unit":3},"from":1,"to":2}
//
// The server chooses the recording that fits the take. Frame A repeats the session
// of the login, even if that recording has another name. The choice may be wrong,
// so the client must compare messages before it stores any.
//
// A U frame then announces each packet. Its messages follow, without other frames
// between them. With their lengths, they have at most 128 KiB.
//
//	P  count u16 (at least 1), and unless they are all zero, the fields of
//	   moldcast.Header: sent u64, offset u64, flags u32
//
// If a stream begins within a packet, the header has the offset of the first message sent.
//
// # Arrival times
//
// A client requests them with the debug text "moldtape times CHANNEL", before its login and any request
// for packets. Other servers ignore that. CHANNEL may be empty. It chooses among the
// channels of the server if several have the session name. A debug text then precedes each packet and its U frame.
// It says that the next COUNT messages have arrived together, NS nanoseconds after 1970. 0 is an unknown time.
//
//	arrived NS COUNT
//
// # Lists
//
// A client requests the list of recordings with the debug text "moldtape list QUERY", directly before a login to
// the session "LIST?". The server sends debug texts "list PART", and then rejects the login. The parts together
// are a JSON array. QUERY has at most 2048 bytes of JSON. Package store/listing describes both. Other servers only reject the login.
//
//	moldtape list {"channel":"bzx","from":1,"to":2}
//
// A request for packets may then select a listed recording, with its session and the member "take".
package soup
