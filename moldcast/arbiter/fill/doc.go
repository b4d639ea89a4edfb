// Package fill requests what the takes of one session lack, and stores the answers.
//
// # Requests
//
// Each take has two schedules of package gap. One requests missing messages, with their stored
// neighbours. The other requests a proof: the part of a join that no answer has shown. A proof begins when
// the join has no hole left. A take that is only loaded, or silent for a minute without an open gap or proof,
// requests nothing. A venue's own server is only asked about the newest take.
//
// # Answers
//
// An answer is compared with the stored messages. It only fills what is known to be missing.
// Package joins says whether its messages need a join.
//
//	the answer                        its missing messages
//	repeats a message with its bytes  are stored
//	repeats one with other bytes      are not stored; the first such answer counts as a conflict
//	repeats none                      are stored if its source is believed
//
// A source is believed for about 100 ms after an equal answer, and never after a different one.
// If it is not believed, the newest stored message is requested as a check. A MoldUDP64 source that
// holds none of our messages is believed after 100 ms, if the lines are live and show only one take.
// A venue's answer to another customer is stored only if no answer to us is expected.
// A venue's answer that repeats no stored message proves nothing.
//
// # Retransmissions on a line or in a file
//
// These never begin a take. They wait until a line continues the take, and are ignored near a restart
// or far before a late join. They lack the neighbours of our gap. So their sender must repeat a message
// of the lines at some time. Until then, its packets cannot raise the head, and are stored behind a join.
// They also get a join if the lines are silent. A sender that contradicts the take is not used.
package fill
