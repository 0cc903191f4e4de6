package host

import (
	"sync"

	"github.com/agentmbx/agentmbx/relay/client"
)

// clientCache keeps the client of the relay that was used last, so that sessions share its
// connections. Passes and commands use it, and mu guards its fields.
type clientCache struct {
	mu     sync.Mutex
	client *client.Client
	url    string
}

// get returns the client for url. It closes any client for another URL.
func (cc *clientCache) get(url string, opts client.Options) (*client.Client, error) {
	cc.mu.Lock()
	defer cc.mu.Unlock()
	if cc.client != nil && cc.url == url {
		return cc.client, nil
	}
	c, err := client.New(url, opts)
	if err != nil {
		return nil, err
	}
	if cc.client != nil {
		cc.client.Close()
	}
	cc.client, cc.url = c, url
	return c, nil
}

func (cc *clientCache) close() {
	cc.mu.Lock()
	defer cc.mu.Unlock()
	if cc.client != nil {
		cc.client.Close()
	}
}
