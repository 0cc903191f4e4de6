package server_test

import "testing"

func TestMissingSignatureIsABadRequest(t *testing.T) {
	r, _, endpoints := badInputRig(t)
	for _, e := range endpoints {
		paths := map[string][][]string{
			"enrol": {{"sig"}}, "senders": {{"sig"}}, "enc ad": {{"sig"}}, "v1 enc key": {{"sig"}},
			"rotate": {{"rotation", "old_sig"}, {"rotation", "new_sig"}},
		}[e.name]
		for _, path := range paths {
			for _, sig := range []any{absent, nil, "", 7} {
				if p := r.call(e.from, "POST", e.target, replace(e.good(), path, sig)); p.status != 400 {
					t.Errorf("%s, %s = %v: got %d %s; want 400", e.name, path, show(sig), p.status, p.body)
				}
			}
		}
	}
}
