package replay

import (
	"cmp"
	"context"
	"time"

	"github.com/moldtape/moldtape/moldcast"
)

// This file has the commands with which a user steers a running replay. Any goroutine may call them. Each queues a function
// that the conductor, the goroutine that sends the packets, runs between two sends. So the conductor's state needs no lock,
// and a command returns before it has taken effect. Settled waits for the effect.
//
// A stream is one recording of the replay. The conductor's schedule is the clock that says when a recorded time is due, and
// c.position is the recorded time that it has reached. c.beats has the time of each stream's next heartbeat, and c.ended counts
// the streams that have ended. The conductor closes c.settled when all commands and steps have taken effect.

// maxCommands bounds the commands that wait for the conductor. More callers block.
const maxCommands = 256

// noStream tells seek that all streams move by time, and none to a sequence number.
const noStream = -1

// command runs f on the conductor's thread, unless the replay is over.
func (p *Player) command(f func(*conductor)) {
	select {
	case p.commands <- f:
		p.wakeUp()
	case <-p.done:
	}
}

// Quit interrupts the replay, as a cancelled context does.
func (p *Player) Quit() {
	p.quit.Store(true)
	p.wakeUp()
}

// Pause stops the clock. Heartbeats continue.
func (p *Player) Pause() { p.command(func(c *conductor) { c.status.Paused = true }) }

// Resume restarts the clock where it stopped.
func (p *Player) Resume() { p.command(func(c *conductor) { c.status.Paused = false }) }

// Toggle pauses or resumes.
func (p *Player) Toggle() { p.command(func(c *conductor) { c.status.Paused = !c.status.Paused }) }

// SetSpeed sets the speed or the rate; see pace.Schedule.Set.
func (p *Player) SetSpeed(speed float64) {
	p.command(func(c *conductor) { c.schedule.Set(c.clock.Now(), speed) })
}

// Scale multiplies the speed or the rate.
func (p *Player) Scale(by float64) {
	p.command(func(c *conductor) { c.schedule.Scale(c.clock.Now(), by) })
}

// steps counts the packets or messages that the user has requested from a paused replay, and that are not sent yet.
type steps struct{ packets, messages int }

// Step pauses and sends the next packet at once.
func (p *Player) Step() { p.StepPackets(1) }

// StepPackets pauses and sends the next n packets at once. The end of a stream (one recording of the replay) counts as one.
// Steps do not carry over into the next repetition of a looped replay.
func (p *Player) StepPackets(n int) {
	p.command(func(c *conductor) {
		c.status.Paused = true
		c.steps.packets += n
	})
}

// StepMessages pauses and sends whole packets until n messages are sent.
func (p *Player) StepMessages(n int) {
	p.command(func(c *conductor) {
		c.status.Paused = true
		c.steps.messages += n
	})
}

// SeekBy moves forwards or backwards by a recorded duration; see SeekTo.
func (p *Player) SeekBy(d time.Duration) {
	p.command(func(c *conductor) {
		from := c.position(c.clock.Now())
		if from == 0 {
			from = p.firstTime()
		}
		c.seek(from+moldcast.Stamp(d), noStream, 0)
	})
}

// firstTime returns the recorded time of the first packet, or 0 if it is unknown.
func (p *Player) firstTime() moldcast.Stamp {
	if p.first.IsZero() {
		return 0
	}
	return moldcast.StampOf(p.first)
}

// SeekTo moves to the first messages at or after t. It has no effect once all streams have ended. If the recorded clock
// was set back, some times occur twice. A seek forwards then finds the next occurrence, and a seek backwards the first.
func (p *Player) SeekTo(t moldcast.Stamp) { p.SeekSeq(noStream, 0, t) }

// SeekSeq moves one stream to the message seq, and the others to the time t of that message, as span.TimeOf returns it.
func (p *Player) SeekSeq(stream int, seq moldcast.Seq, t moldcast.Stamp) {
	p.command(func(c *conductor) { c.seek(t, stream, seq) })
}

// seek restarts the read-ahead, the goroutine that reads the recordings, at the recorded time t. Unless stream is noStream,
// that stream restarts at seq instead. The search for t reads the disk, so it is left to the read-ahead.
func (c *conductor) seek(t moldcast.Stamp, stream int, seq moldcast.Seq) {
	if c.firstTime == 0 { // Nothing was sent yet.
		c.firstTime = c.player.firstTime()
	}
	hasTimes := c.counts.Packets > 0 || c.firstTime != 0
	if !hasTimes || c.status.Ended {
		return
	}
	now := c.clock.Now()
	position := c.position(now)
	// A recorded time may occur twice. So a seek backwards searches from the start, and one forwards from the position.
	backwards := t <= cmp.Or(position, c.firstTime)
	// A seek to the first packet or before it needs no search. Each stream begins as it does at the start of the replay.
	rewind := backwards && stream < 0 && t <= c.firstTime
	if rewind {
		t = c.firstTime
	}
	c.schedule.Pause(now)
	c.schedule.Seek(now, t)
	from := make([]moldcast.Seq, len(c.outlets))
	for i, o := range c.outlets { // An outlet is the sending state of one stream.
		s := &c.streams[i]
		if backwards {
			c.moveTo(o, s.sentRange().First)
		}
		from[i] = max(o.next-s.shift, s.Range.First) // o.next is a number on the wire.
		o.afterSeek = true
		// A stream that has ended, or was about to, plays again and needs heartbeats.
		o.ending = false
		o.window.ended.Store(false)
		c.beats.Set(i, now)
	}
	c.ended = 0
	// The function returns the message and the recorded time at which stream i continues.
	c.restartReadAhead(func(i int) (moldcast.Seq, moldcast.Stamp, error) {
		switch {
		case i == stream:
			return seq, t, nil
		case rewind:
			return c.beginning(i)
		}
		first, err := c.cfg.Streams[i].seqAt(from[i], t)
		return first, t, err
	})
}

// Settled waits until Status shows the effect of all earlier commands, or until
// the replay is over. Its only error is that of ctx.
func (p *Player) Settled(ctx context.Context) error {
	reply := make(chan chan struct{}, 1)
	p.command(func(c *conductor) {
		if c.settled == nil {
			c.settled = make(chan struct{})
		}
		reply <- c.settled
	})
	for settled := p.done; ; { // p.done stands in until the conductor has replied with the real channel.
		select {
		case settled = <-reply:
		case <-settled:
			return nil
		case <-p.done:
			return nil
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}
