package wire

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"strconv"
	"strings"
	"testing"
)

//test:slow
func TestNumberRangeMatchesParseFloat(t *testing.T) {
	t.Parallel()
	numbers := []string{"0e999", "-0.0e309", "0e309", "1e-320", "1E+308", "1e309", "1e99999999999999999999", "1e-99999999999999999999", firstOverflow, firstOverflow[:308] + "1.999"}
	rnd := rand.New(rand.NewPCG(1, 2))
	for range 5000 {
		digits := firstOverflow[:min(1+rnd.IntN(400), 309)] + strconv.Itoa(rnd.IntN(10))
		point, places := 1+rnd.IntN(len(digits)-1), 308+rnd.IntN(3)
		numbers = append(numbers, fmt.Sprintf("%se%d", digits, places-len(digits)),
			fmt.Sprintf("-%s.%sE%+d", digits[:point], digits[point:], places-point),
			fmt.Sprintf("0.%s%se%05d", strings.Repeat("0", point), digits, places+point))
	}
	for _, n := range numbers {
		_, want := strconv.ParseFloat(n, 64)
		if got := CheckJSON([]byte(n)); (got == nil) != (want == nil) {
			t.Fatalf("%s: got %v; want %v", n, got, want)
		}
	}
}

func TestDuplicateInObjectsOfEverySize(t *testing.T) {
	t.Parallel()
	members := ""
	for n := range 2 * smallObject {
		members += fmt.Sprintf(`"k%d":{"k0":0},`, n)
		for i := range n + 2 {
			err := CheckJSON(fmt.Appendf(nil, `{%s"\u006b%d":0}`, members, i))
			if i <= n && !errors.Is(err, errDuplicate) || i > n && err != nil {
				t.Fatalf("k%d after k0 to k%d: got %v", i, n, err)
			}
		}
	}
}

func TestItemIDLimitCountsDecodedBytes(t *testing.T) {
	t.Parallel()
	for _, slash := range []string{`/`, `\/`, `\u002f`} {
		for n, want := range map[int]string{maxIDBytes: strings.Repeat("/", maxIDBytes), maxIDBytes + 1: "", 10 * maxIDBytes: ""} {
			items, err := ParsePush([]byte(`{"items":[{"item_id":"`+strings.Repeat(slash, n)+`"}]}`), 1, 1)
			if err != nil || items[0].ID != want {
				t.Errorf("%d of %s: got %v, %v; want an ID of %d bytes", n, slash, items, err, len(want))
			}
		}
	}
}

func TestDecodeBase64InPlace(t *testing.T) {
	t.Parallel()
	rnd := rand.NewChaCha8([32]byte{})
	for n := range 300 {
		data := make([]byte, n)
		rnd.Read(data)
		text := EncodeBase64(data)
		for _, s := range []string{text, text + "\n", text + text, text[:n], text[:n] + "\r\n\r\n" + text[n:]} {
			want, wantOK := decodeBase64Raw([]byte(s))
			if got, ok := decodeBase64InPlace([]byte(s)); ok != wantOK || ok && !bytes.Equal(got, want) {
				t.Fatalf("%q: got %x, %v; want %x, %v", s, got, ok, want, wantOK)
			}
		}
	}
}
