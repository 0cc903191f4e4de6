package wire

import (
	"cmp"
	"crypto/rand"
	"encoding/base32"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"hash/crc32"
	"strings"
	"time"
	"unicode/utf8"
)

// LinkPrefix starts every link, and base32 text follows. A link is not a URL, because a
// browser or a link preview would show its secrets to the relay. It has only letters and
// digits, so chat programs find no markup in it.
const LinkPrefix = "mbxlink1"

const linkAlphabet = "0123456789abcdefghjkmnpqrstvwxyz"

// MaxLinkText is the most text that ParseLink searches for a link.
const MaxLinkText = 8 << 10

var linkEncoding = base32.NewEncoding(linkAlphabet).WithPadding(base32.NoPadding)

// Errors of ParseLink. None quotes its input.
var (
	ErrNoLink       = errors.New("not a link: expected text that starts with " + LinkPrefix)
	ErrDamagedLink  = errors.New("the link is incomplete or was changed: copy all of it again")
	ErrSeveralLinks = errors.New("the text has more than one link: give only one")
)

// Link is what a host needs to use a relay and, optionally, to pair with another host.
// Only Text reveals its secrets.
type Link struct {
	RelayURL    string // not validated by ParseLink
	Fingerprint string // of the relay's key
	Invite      *Invite
	Host        *LinkHost
}

// LinkHost is the host that created a link.
type LinkHost struct {
	Name    string
	Key     PublicKey
	Expires time.Time // in whole seconds
	secret  *[16]byte

	// The terms of the link. Hosts before 0.9.0 reject a link that has any.
	Uses     int    // how many hosts may join the host's group; 0 if the link is not for a group
	Serial   int64  // the serial number of the first use
	Replaces string // the name that the joining host takes over, or ""

	// Jobs is how many jobs may be paired with the host at once, or 0 if this is not a job link. It
	// excludes the other terms. Hosts before 0.13.0 reject a job link.
	Jobs int
}

// MaxLinkUses is the most hosts that can use one link, and the most jobs at once. Each needs one of the [MaxPairSlots].
const MaxLinkUses = 40

// encodeTerms returns the bytes that follow the host's name in a link.
func (h *LinkHost) encodeTerms() []byte {
	count := cmp.Or(h.Jobs, h.Uses) // a count without a serial is that of jobs
	if count == 0 && h.Replaces == "" {
		return nil
	}
	return append(binary.BigEndian.AppendUint64([]byte{0, byte(count)}, uint64(h.Serial)), h.Replaces...)
}

// decodeName sets the name and the terms, and reports whether they are valid.
func (h *LinkHost) decodeName(text string) bool {
	name, terms, hasTerms := strings.Cut(text, "\x00")
	h.Name = name
	if !hasTerms {
		return ValidHostName(name)
	}
	if !ValidHostName(name) || len(terms) < 9 {
		return false
	}
	h.Uses, h.Serial, h.Replaces = int(terms[0]), int64(binary.BigEndian.Uint64([]byte(terms[1:9]))), terms[9:]
	if h.Serial == 0 && h.Replaces == "" {
		h.Jobs, h.Uses = h.Uses, 0
		return 1 <= h.Jobs && h.Jobs <= MaxLinkUses
	}
	if h.Serial < 0 || h.Serial > maxSafeInteger || (h.Uses == 0) != (h.Serial == 0) {
		return false
	}
	if h.Replaces != "" {
		return h.Uses <= 1 && ValidHostName(h.Replaces)
	}
	return 1 <= h.Uses && h.Uses <= MaxLinkUses
}

// NewLinkHost returns a LinkHost with a random secret.
func NewLinkHost(name string, key PublicKey, expires time.Time) *LinkHost {
	h := &LinkHost{Name: name, Key: key, Expires: time.Unix(expires.Unix(), 0).UTC(), secret: new([16]byte)}
	rand.Read(h.secret[:]) // never fails
	return h
}

// Token returns the secret in the form that PairingKey takes. It includes the terms, so that a
// link with other terms does not work.
func (h *LinkHost) Token() string {
	return hex.EncodeToString(h.secret[:]) + hex.EncodeToString(h.encodeTerms())
}

// Text encodes the link. It fails if the fingerprint is malformed or the URL is too long.
func (l Link) Text() (string, error) {
	fingerprint, err := hex.DecodeString(strings.ReplaceAll(l.Fingerprint, "-", ""))
	if err != nil || len(fingerprint) != 8 {
		return "", ErrBadFingerprint
	}
	fields := [4][]byte{[]byte(l.RelayURL), fingerprint}
	if l.Invite != nil {
		fields[2] = l.Invite.secret[:]
	}
	if h := l.Host; h != nil {
		b := binary.BigEndian.AppendUint32(append(h.Key[:], h.secret[:]...), uint32(h.Expires.Unix()))
		fields[3] = append(append(b, h.Name...), h.encodeTerms()...)
	}
	var b []byte
	for _, f := range fields {
		if len(f) > 255 {
			return "", errors.New("the relay's URL is too long for a link: the limit is 255 characters")
		}
		b = append(append(b, byte(len(f))), f...)
	}
	b = binary.BigEndian.AppendUint32(b, crc32.ChecksumIEEE(b))
	for len(b)%5 != 0 { // whole base32 groups can be decoded whatever text follows them
		b = append(b, 0)
	}
	return LinkPrefix + linkEncoding.EncodeToString(b), nil
}

// ParseLink finds the link in text. It ignores case, the words around the link, and every
// character that is not an ASCII letter or digit, such as line breaks and quotation marks.
func ParseLink(text string) (Link, error) {
	if len(text) > MaxLinkText {
		return Link{}, errors.New("the text is too long to be a link")
	}
	text = strings.Map(func(r rune) rune {
		if r < utf8.RuneSelf && isAlphanumeric(byte(r)) {
			return r
		}
		return -1
	}, strings.ToLower(text))
	var found [4]string
	err := ErrNoLink
	for _, part := range strings.Split(text, LinkPrefix)[1:] {
		switch fields, ok := decodeLinkFields(part); {
		case ok && err == nil && fields != found:
			return Link{}, ErrSeveralLinks
		case ok:
			found, err = fields, nil
		case err != nil: // a shortened copy beside a whole link is only a label
			err = ErrDamagedLink
		}
	}
	if err != nil {
		return Link{}, err
	}
	return linkOf(found)
}

// decodeLinkFields decodes the fields at the start of text and verifies their checksum.
func decodeLinkFields(text string) (fields [4]string, ok bool) {
	digits := len(text) - len(strings.TrimLeft(text, linkAlphabet))
	b, err := linkEncoding.DecodeString(text[:digits/8*8])
	at := 0
	for i := range fields {
		if err != nil || at >= len(b) || at+1+int(b[at])+4 > len(b) {
			return fields, false
		}
		end := at + 1 + int(b[at])
		fields[i], at = string(b[at+1:end]), end
	}
	return fields, binary.BigEndian.Uint32(b[at:]) == crc32.ChecksumIEEE(b[:at])
}

func linkOf(fields [4]string) (Link, error) {
	const nameAt = 32 + 16 + 4 // after the key, the secret and the expiry time
	url, fingerprint, invite, host := fields[0], []byte(fields[1]), []byte(fields[2]), []byte(fields[3])
	badInvite := len(invite) != 0 && len(invite) != 24
	badHost := len(host) != 0 && len(host) <= nameAt
	if len(fingerprint) != 8 || badInvite || badHost {
		return Link{}, ErrDamagedLink
	}
	l := Link{RelayURL: url, Fingerprint: groupFingerprint(hex.EncodeToString(fingerprint))}
	if len(invite) > 0 {
		l.Invite = &Invite{(*[24]byte)(invite)}
	}
	if len(host) == 0 {
		return l, nil
	}
	key, err := ParsePublicKey(EncodeBase64(host[:32]))
	l.Host = &LinkHost{Key: key, Expires: time.Unix(int64(binary.BigEndian.Uint32(host[48:])), 0).UTC(), secret: (*[16]byte)(host[32:])}
	if err != nil || !l.Host.decodeName(string(host[nameAt:])) {
		return Link{}, ErrDamagedLink
	}
	return l, nil
}
