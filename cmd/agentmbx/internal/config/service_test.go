package config

import "testing"

func TestStartCommand(t *testing.T) {
	installed := &service{storeDir: serviceStoreDir}
	for _, tt := range []struct {
		name    string
		s       Settings
		service *service
		want    string
	}{
		{"the service's store", Settings{StoreDir: serviceStoreDir + "/"}, installed, "sudo systemctl start agentmbx-relay"},
		{"the service on a database", Settings{StoreDir: serviceStoreDir, DatabaseURL: "postgres://db"}, installed, "sudo systemctl start agentmbx-relay"},
		{"another store", Settings{StoreDir: "/my data"}, installed, "agentmbx relay serve --store-dir '/my data'"},
		{"no service", Settings{StoreDir: serviceStoreDir}, nil, "agentmbx relay serve --store-dir " + serviceStoreDir},
		{"a database", Settings{StoreDir: "/data", DatabaseURL: "postgres://db"}, nil, "agentmbx relay serve"},
	} {
		if got := tt.s.startCommand(tt.service); got != tt.want {
			t.Errorf("%s: got %q; want %q", tt.name, got, tt.want)
		}
	}
}
