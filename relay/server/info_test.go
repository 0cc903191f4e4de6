package server

import (
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

func TestInfoEncoding(t *testing.T) {
	t.Parallel()
	const (
		key   = `"AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA="`
		start = `{"v":2,"relay_pubkey":` + key + `,"epoch":"e","version":"<é>\"","limits":{"max_item_bytes":0,"max_batch":200,` +
			`"max_pull":0,"max_pull_bytes":0,"max_targets":0,"retention_days":0,"max_queue_items":0,"max_queue_bytes":0,` +
			`"max_sender_items":0,"max_sender_bytes":0,"max_owner_items":0,"max_owner_bytes":0,"max_wait_s":0,"rotations_per_day":0},`
		plain = `"features":["rotations","redeliver","jobs"],"pushes_per_minute":120`
		you   = plain + `,"you":{"host":"alpha","pubkey":` + key + `,"head_seq":7,"acked_through":5,"enc_ad":`
		move  = `{"record":{"url":"https://relay.example/a&b"},"sig":"s"}`
	)
	signed := func(ad *relay.EncKeyInfo) relay.Info {
		return relay.Info{You: &relay.You{Host: "alpha", HeadSeq: 7, AckedThrough: 5, Ad: ad}}
	}
	for _, c := range []struct {
		name string
		info relay.Info
		want string
	}{
		{"unsigned", relay.Info{}, plain},
		{"move", relay.Info{Move: &relay.SignedMove{Signed: []byte(move)}}, plain + `,"move":` + move},
		{"no key", signed(nil), you + `null}`},
		{"v1 key", signed(&relay.EncKeyInfo{V1: "old"}), you + `{"enc_pub":null,"exp":null,"v1":"old"}}`},
		{"v2 key", signed(&relay.EncKeyInfo{EncPub: "new", Exp: time.Unix(1, 0)}), you + `{"enc_pub":"new","exp":"1970-01-01T00:00:01.000Z","v1":null}}`},
	} {
		c.info.Epoch, c.info.Version = "e", `<é>"`
		c.info.Limits = relay.Limits{MaxBatch: 200, PushesPerMinute: 120}
		testkit.Equal(t, c.name, string(testkit.Must(marshalInfo(c.info))), start+c.want+"}")
	}
}
