package wire

import (
	"bytes"
	"testing"
	"time"
)

func TestRotationBatchFindsOneChangeAmongMany(t *testing.T) {
	const count = 128 // large batches use another algorithm
	for _, changed := range []int{-1, 0, count - 1} {
		var batch RotationBatch
		for i := range count {
			from, to := newPrivateKey(bytes.Repeat([]byte{byte(i)}, 32)), newPrivateKey(bytes.Repeat([]byte{byte(i + 1)}, 32))
			doc := MakeRotation(from, to, "alpha", EncPublicKey{9}, time.Unix(1e9, 0))
			if i == changed {
				doc = bytes.Replace(doc, []byte("alpha"), []byte("gamma"), 1)
			}
			if _, err := batch.Parse(doc); err != nil {
				t.Fatal(err)
			}
		}
		if got, want := batch.Verify(), changed < 0; got != want {
			t.Errorf("with rotation %d changed: got %v; want %v", changed, got, want)
		}
	}
}
