package wire

import (
	"bytes"
	"encoding/base64"
	"testing"
)

// checkBase64 compares the decoder with the strict standard one, and checks that it
// writes nothing outside dst.
func checkBase64(t *testing.T, text []byte) {
	const guard = 64
	want, wantErr := base64.StdEncoding.Strict().DecodeString(string(text))
	wantOK := wantErr == nil && !bytes.ContainsAny(text, "\r\n")
	if got, ok := decodeBase64Raw(text); ok != wantOK || ok && !bytes.Equal(got, want) {
		t.Fatalf("%q: got %x, %v; want %x, %v", text, got, ok, want, wantOK)
	}
	if len(text)%4 != 0 {
		return // rejected before it is decoded
	}
	end := guard + base64.StdEncoding.DecodedLen(len(text))
	buf := bytes.Repeat([]byte{0xa5}, end+guard)
	n, err := decodeStrict(buf[guard:end:end], text)
	if (err == nil) != (wantErr == nil) || err == nil && !bytes.Equal(buf[guard:guard+n], want) {
		t.Fatalf("%q: got %x, %v; want %x, %v", text, buf[guard:guard+n], err, want, wantErr)
	}
	if bytes.Count(buf[:guard], []byte{0xa5})+bytes.Count(buf[end:], []byte{0xa5}) != 2*guard {
		t.Fatalf("%q: the decoder wrote outside dst", text)
	}
}

//test:slow
func TestBase64MatchesStandardLibrary(t *testing.T) {
	var data []byte
	for size := range 400 {
		text := base64.StdEncoding.AppendEncode(nil, data)
		data = append(data, byte(size*151+7))
		checkBase64(t, text)
		// The vector loop reads 32 characters while at least 45 remain. These sizes
		// run it 0 to 3 times, with every length of tail and padding.
		if size > 84 {
			continue
		}
		for i, original := range text {
			for value := range 256 {
				text[i] = byte(value)
				checkBase64(t, text)
			}
			text[i] = original
		}
	}
}

func FuzzBase64MatchesStandardLibrary(f *testing.F) {
	f.Add(bytes.Repeat([]byte("Az9+/w0Q"), 20))
	f.Add(append(bytes.Repeat([]byte("AAAA"), 16), "\r\n\r\nAA=="...))
	f.Fuzz(checkBase64)
}

func TestPlainPrefixWithEveryPairOfBytes(t *testing.T) {
	plain := func(ch byte) bool { return ch >= 0x20 && ch < 0x80 && ch != '"' && ch != '\\' }
	for i := range 35 { // two blocks and a tail
		text := bytes.Repeat([]byte("a"), 36)
		for pair := range 1 << 16 {
			text[i], text[i+1] = byte(pair), byte(pair>>8)
			want := len(text)
			if !plain(text[i]) {
				want = i
			} else if !plain(text[i+1]) {
				want = i + 1
			}
			if got := plainPrefix(text); got != want {
				t.Fatalf("%q: got %d; want %d", text, got, want)
			}
		}
	}
}
