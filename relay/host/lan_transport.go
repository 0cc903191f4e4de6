package host

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/agentmbx/agentmbx/relay/host/lan"
)

// lanTransport sends mail, receipts and rotations to peers over the LAN. Safe for
// concurrent use.
type lanTransport struct {
	*env
	host   *Host // alerts the senders of rejected mail
	client *lan.Client
	start  time.Time // when the home was opened

	port atomic.Int64 // 0 if this host does not listen
	off  atomic.Bool

	mu          sync.Mutex           // guards lastRequest
	lastRequest map[string]time.Time // the time of each peer's newest signed request
}

func newLANTransport(h *Host) *lanTransport {
	return &lanTransport{env: h.env, host: h, client: lan.NewClient(h.now), start: h.now(), lastRequest: map[string]time.Time{}}
}
