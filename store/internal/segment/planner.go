package segment

import (
	"context"
	"iter"
	"slices"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store/internal/block"
	"github.com/moldtape/moldtape/store/internal/record"
)

// A Source is the part of a journal that holds the packets of one recording.
type Source struct {
	Extents iter.Seq[record.Extent] // in order; each is read at once
	Count   int                     // of the extents

	// Read is record.File.AddPieces.
	Read func(record.Extent, *record.Scratch) ([]moldcast.Piece, error)
}

// A Planner chooses how the segments of one journal are compressed. A site with many channels has hundreds of small segments
// for each journal, and to learn a plan takes several times as long as to compress one of those. So a small segment borrows the
// plan and the memory of an earlier one with the same kinds of messages. The zero value is ready for use.
type Planner struct {
	kept   []*keptPlan // the newest first
	rows   keptPlan    // has the builders for the plans without columns, which are quick to learn
	sample record.Scratch
}

// maxKept bounds the plans of a Planner, whose builders have some megabytes each.
const maxKept = 4

// A keptPlan is a learned plan, with the idle builders of the last segment that has used it.
type keptPlan struct {
	plan     block.Plan
	builders []*block.Builder
}

// Plan returns the encoding for the next segment, without its Workers. It reads a sample of the packets. If that covers all of
// them, the segment counts as small, and Plan returns them too. They are valid until the next call.
func (p *Planner) Plan(ctx context.Context, from Source, blockSize int) (_ Encoding, whole [][]moldcast.Piece, _ error) {
	blocks, isWhole, err := p.readSample(ctx, from, blockSize)
	if err != nil {
		return Encoding{}, nil, err
	}
	sample := block.NewSample(blocks)
	if isWhole {
		whole = blocks
		for _, kept := range p.kept {
			if plan, ok := sample.Borrow(kept.plan); ok {
				return Encoding{Plan: plan, BlockSize: blockSize, kept: kept}, whole, nil
			}
		}
	} else {
		p.sample = record.Scratch{} // It is large, and is freed after this call.
	}
	plan, err := sample.Learn(ctx.Err)
	encoding := Encoding{Plan: plan, BlockSize: blockSize, kept: &keptPlan{plan: plan}}
	if err == nil && plan.HasColumns() {
		p.kept = slices.Insert(p.kept[:min(len(p.kept), maxKept-1)], 0, encoding.kept)
	} else {
		encoding.kept = &p.rows
	}
	return encoding, whole, err
}

// takeBuilders returns at least one empty builder for a plan. k may be nil.
func (k *keptPlan) takeBuilders(plan block.Plan) []*block.Builder {
	if k == nil || len(k.builders) == 0 {
		return []*block.Builder{block.NewBuilder(plan)}
	}
	builders := k.builders
	k.builders = nil // After an error they may not be empty, and are not returned.
	for _, b := range builders {
		b.SetPlan(plan)
	}
	return builders
}

func (k *keptPlan) returnBuilders(builders []*block.Builder) {
	if k != nil {
		k.builders = builders
	}
}

// readSample returns stretches of about blockSize bytes, which are spread evenly over the extents. They are spread by extents and
// not by sequences, because those may jump.
func (p *Planner) readSample(ctx context.Context, from Source, blockSize int) (sample [][]moldcast.Piece, isWhole bool, _ error) {
	const fewestStretches, extentsPerStretch = 5, 16 // To learn from all blocks would take longer than to compress them.
	stretches := min(max(from.Count/extentsPerStretch, fewestStretches), block.SampleBlocks)
	p.sample.Reset()
	var starts []int // of each stretch, in p.sample
	var passed int   // extents so far
	var wanted int   // bytes that the last stretch lacks
	isWhole = true
	for e := range from.Extents {
		isDue := passed*stretches >= len(starts)*from.Count // Stretch n begins after n/stretches of the extents.
		passed++
		if wanted <= 0 && !isDue {
			isWhole = false
			continue
		}
		if wanted <= 0 {
			if len(starts) == 1 {
				p.sample.Reserve(stretches)
			}
			starts = append(starts, len(p.sample.All()))
			wanted = blockSize
		}
		if _, err := from.Read(e, &p.sample); err != nil {
			return nil, false, err
		}
		if err := ctx.Err(); err != nil {
			return nil, false, err
		}
		wanted -= int(e.Size)
	}
	all := p.sample.All()
	ends := append(starts, len(all))[1:]
	for i, start := range starts {
		sample = append(sample, all[start:ends[i]])
	}
	return sample, isWhole, nil
}
