package offsite

import (
	"bytes"
	"compress/gzip"
	"encoding/json"
	"io"
	"math/rand"
	"reflect"
	"testing"
	"testing/quick"
	"time"

	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// fillRandomly sets most fields of v to random values.
func fillRandomly(v reflect.Value, random *rand.Rand) {
	switch {
	case !v.CanSet() || v.Kind() != reflect.Array && v.Kind() != reflect.Struct && random.Intn(5) == 0:
	case v.Type() == reflect.TypeFor[time.Time]():
		v.Set(reflect.ValueOf(time.UnixMilli(random.Int63n(4e12)).UTC()))
	case v.Type() == reflect.TypeFor[json.RawMessage]():
		v.SetBytes([]byte(`{"b": "<\u2028>", "a": 1.0}`))
	case v.Kind() == reflect.Struct:
		for i := range v.NumField() {
			fillRandomly(v.Field(i), random)
		}
	case v.Kind() == reflect.Slice:
		v.Set(reflect.MakeSlice(v.Type(), random.Intn(4), 4))
		for i := range v.Len() {
			fillRandomly(v.Index(i), random)
		}
	default:
		value, _ := quick.Value(v.Type(), random)
		v.Set(value)
	}
}

// Released versions read and write records with encoding/json.
func TestStreamedRecordsKeepTheirFormat(t *testing.T) {
	for seed := range int64(200) {
		var record, want Record
		fillRandomly(reflect.ValueOf(&record).Elem(), rand.New(rand.NewSource(seed)))
		text, zipped := append(testkit.Must(json.Marshal(record)), '\n'), testkit.Must(compressJSON(record))
		if got := testkit.Must(io.ReadAll(testkit.Must(gzip.NewReader(bytes.NewReader(zipped))))); !bytes.Equal(got, text) {
			t.Fatalf("seed %d: wrote %s; want %s", seed, got, text)
		}
		testkit.Must(0, json.Unmarshal(text, &want))
		if got := testkit.Must(decompressJSON[Record](bytes.NewReader(zipped))); !reflect.DeepEqual(got, want) {
			t.Fatalf("seed %d: read %+v; want %+v", seed, got, want)
		}
	}
}
