package inetsum

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"testing"
)

// sumSlow computes the sum of RFC 1071 byte by byte.
func sumSlow(b []byte, acc uint64) uint64 {
	for i, c := range b {
		acc += uint64(c) << (8 * (1 - i%2))
	}
	return acc
}

func TestChecksumAgreesWithRFC1071(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	for _, fill := range []byte{0, 0xff, 1} {
		b := bytes.Repeat([]byte{fill}, 65535)
		for n := range 300 {
			if fill == 1 {
				for i := range n {
					b[i] = byte(rng.Uint32())
				}
			}
			for _, n := range []int{n, 65535 - n} {
				for _, acc := range []uint64{0, 1, 0xffff, 0x1fffe} {
					if got, want := Fold(Add(b[:n], acc)), Fold(sumSlow(b[:n], acc)); got != want {
						t.Fatalf("%d bytes, from %d: %#x, want %#x", n, acc, got, want)
					}
				}
			}
		}
	}
	for _, acc := range []uint64{1<<64 - 1, 1<<63 - 1, 0xffff0000ffff0000, 0xfffffffeffffffff} {
		want := acc
		for want > 0xffff {
			want = want>>16 + want&0xffff
		}
		if got := Fold(acc); uint64(got) != want {
			t.Errorf("fold %#x: %#x, want %#x", acc, got, fmt.Sprint(want))
		}
	}
}

func BenchmarkAdd(b *testing.B) {
	for _, n := range []int{20, 60, 100, 1400, 9000} {
		b.Run(fmt.Sprintf("bytes=%d", n), func(b *testing.B) {
			p := make([]byte, n)
			b.SetBytes(int64(n))
			for b.Loop() {
				if Fold(Add(p, 0)) != 0 {
					b.Fatal("sum")
				}
			}
		})
	}
}
