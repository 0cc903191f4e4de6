package wire

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"reflect"
	"regexp"
	"strings"
	"testing"
	"time"
)

func sampleLink(t testing.TB) (Link, string) {
	key, err := GenerateKey()
	if err != nil {
		t.Fatal(err)
	}
	l := Link{"https://relay.example/mbx", key.Public().Fingerprint(), new(NewInvite()), NewLinkHost("home", key.Public(), time.Unix(1_800_000_000, 5))}
	text, err := l.Text()
	if err != nil {
		t.Fatal(err)
	}
	return l, text
}

func TestLinkSurvivesChatPrograms(t *testing.T) {
	want, text := sampleLink(t)
	wrap := func(with string) string { return regexp.MustCompile(`.{37}`).ReplaceAllString(text, "${0}"+with) }
	for _, pasted := range []string{
		text, "<" + text + ">", "`" + text + "`", "```\n" + text + "\n```", "“" + text + "”.", "**" + text + "**", strings.ToUpper(text),
		"run agentmbx join " + text + " and then tell me", "[" + text[:30] + "…](" + text + ")", "<" + text + "|" + text + ">",
		wrap("\r\n"), wrap("\n> "), wrap("\u200b"), wrap("\u00ad"), wrap("=\n"), wrap(" \\\n  "), text[:4] + "\n" + text[4:],
	} {
		if got, err := ParseLink(pasted); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("ParseLink(%q) = %+v, %v; want %+v", pasted, got, err, want)
		}
	}
}

func TestLinkPartsAreOptional(t *testing.T) {
	full, _ := sampleLink(t)
	for _, want := range []Link{
		{full.RelayURL, full.Fingerprint, nil, nil}, {full.RelayURL, full.Fingerprint, full.Invite, nil}, {strings.Repeat("u", 255), full.Fingerprint, nil, full.Host},
	} {
		text, err := want.Text()
		if got, parseErr := ParseLink(text); err != nil || parseErr != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("got %+v, %v, %v; want %+v", got, err, parseErr, want)
		}
	}
	if _, err := (Link{RelayURL: strings.Repeat("u", 256), Fingerprint: full.Fingerprint}).Text(); err == nil {
		t.Error("a URL of 256 characters was encoded")
	}
}

// A link that was cut or mistyped is refused, or else unchanged because only padding was hit.
func TestDamagedLinkIsNeverAnotherLink(t *testing.T) {
	want, text := sampleLink(t)
	random := rand.New(rand.NewPCG(1, 1))
	for i := len(LinkPrefix); i < len(text); i++ {
		for _, damaged := range []string{text[:i], text[:i] + text[i+1:], text[:i] + string(linkAlphabet[random.IntN(32)]) + text[i+1:]} {
			if got, err := ParseLink(damaged); !errors.Is(err, ErrDamagedLink) && !reflect.DeepEqual(got, want) {
				t.Fatalf("ParseLink(%q) = %+v, %v; want ErrDamagedLink", damaged, got, err)
			}
		}
	}
	_, other := sampleLink(t)
	for pasted, wantErr := range map[string]error{text + " " + other: ErrSeveralLinks, text[1:]: ErrNoLink, "": ErrNoLink} {
		if _, err := ParseLink(pasted); !errors.Is(err, wantErr) {
			t.Errorf("ParseLink(%q): got %v; want %v", pasted, err, wantErr)
		}
	}
}

func TestPrintingALinkShowsNoSecret(t *testing.T) {
	l, _ := sampleLink(t)
	shown := fmt.Sprintf("%v %+v %#v %+v", l, l, l, *l.Host)
	for _, secret := range []string{l.Host.Token(), fmt.Sprint(*l.Host.secret), l.Invite.Token()} {
		if strings.Contains(shown, secret) {
			t.Errorf("%s contains the secret %s", shown, secret)
		}
	}
}

// Each field of both hosts is covered, and no MAC is valid under another label.
func TestLinkMACsCoverBothHosts(t *testing.T) {
	k := LinkKey{Key: [32]byte{1}, Host: "home", HostKey: PublicKey{1}}
	q := k.Request("work", PublicKey{2})
	reply := k.Reply(q, PairAccepted)
	if !k.VerifyRequest(q) || !k.VerifyReply(reply) {
		t.Fatal("a genuine message was refused")
	}
	for _, other := range []LinkKey{{[32]byte{2}, k.Host, k.HostKey}, {k.Key, "other", k.HostKey}, {k.Key, k.Host, PublicKey{3}}} {
		if other.VerifyRequest(q) || other.VerifyReply(reply) {
			t.Errorf("the link %+v accepts the messages of another", other)
		}
	}
	lanMAC := PairingMAC(k.Key, PairJoin, Transcript(PairSide{Host: k.Host, HostKey: k.HostKey, Nonce: k.SlotID()}, PairSide{Host: q.Host, HostKey: q.HostKey}))
	for _, changed := range []PairRequest{
		{"other", q.HostKey, q.MAC, 0}, {q.Host, PublicKey{3}, q.MAC, 0}, {q.Host, q.HostKey, reply.MAC, 0}, {q.Host, q.HostKey, lanMAC, 0}, {q.Host, q.HostKey, q.MAC, 1},
	} {
		if k.VerifyRequest(changed) {
			t.Errorf("the request %+v was accepted", changed)
		}
	}
	for _, changed := range []PairReply{{q, PairTaken, reply.MAC}, {q, PairAccepted, q.MAC}, {q, PairJoin, q.MAC}, {k.Request("other", q.HostKey), PairAccepted, reply.MAC}} {
		if k.VerifyReply(changed) {
			t.Errorf("the reply %+v was accepted", changed)
		}
	}
}

func TestLinkTerms(t *testing.T) {
	for terms, valid := range map[LinkHost]bool{
		{Uses: MaxLinkUses, Serial: 7}:           true,
		{Replaces: "laptop"}:                     true,
		{Uses: 1, Serial: 7, Replaces: "laptop"}: true,
		{Uses: MaxLinkUses + 1, Serial: 7}:       false,
		{Uses: 1}:                                false,
		{Uses: 1, Serial: -1}:                    false,
		{Uses: 2, Serial: 7, Replaces: "laptop"}: false,
		{Replaces: "a b"}:                        false,
		{Jobs: 1}:                                true,
		{Jobs: MaxLinkUses}:                      true,
		{Jobs: MaxLinkUses + 1}:                  false,
		{Jobs: 1, Serial: 7}:                     false,
		{Jobs: 1, Replaces: "laptop"}:            false,
	} {
		link, _ := sampleLink(t)
		plainToken := link.Host.Token()
		link.Host.Uses, link.Host.Serial, link.Host.Replaces, link.Host.Jobs = terms.Uses, terms.Serial, terms.Replaces, terms.Jobs
		text, err := link.Text()
		if err != nil || link.Host.Token() == plainToken {
			t.Fatalf("%+v: got %v; want a link whose token depends on its terms", terms, err)
		}
		if got, err := ParseLink(text); reflect.DeepEqual(got, link) != valid {
			t.Errorf("%+v: got %+v, %v; want valid to be %t", terms, got.Host, err, valid)
		}
	}
}

func FuzzParseLink(f *testing.F) {
	link, text := sampleLink(f)
	f.Add(text)
	link.Host.Uses, link.Host.Serial, link.Host.Replaces = 1, 7, "laptop"
	text, err := link.Text()
	if err != nil {
		f.Fatal(err)
	}
	f.Add(text)
	link.Host.Uses, link.Host.Serial, link.Host.Replaces = 0, 0, ""
	for _, link.Host.Jobs = range []int{1, MaxLinkUses, MaxLinkUses + 1, 256} {
		if text, err = link.Text(); err != nil {
			f.Fatal(err)
		}
		f.Add(text)
	}
	f.Add(LinkPrefix + "zzzzzzzz")
	f.Fuzz(func(t *testing.T, pasted string) {
		l, err := ParseLink(pasted)
		if err != nil {
			return
		}
		text, err := l.Text()
		if again, parseErr := ParseLink(text); err != nil || parseErr != nil || !reflect.DeepEqual(again, l) {
			t.Fatalf("%+v became %+v, %v, %v", l, again, err, parseErr)
		}
	})
}
