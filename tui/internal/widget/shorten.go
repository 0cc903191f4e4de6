package widget

import (
	"slices"
	"strings"
)

// maxShortened is the longest name that Shorten compares with others, in bytes. Host
// names are shorter.
const maxShortened = 256

// minShortened is the least width at which a name keeps more than its start.
const minShortened = 8

// Shorten sanitises name and fits it into w cells so that it still differs from the
// other names. It keeps the beginning and the end, and any part between them that is
// needed to tell the name apart. An ellipsis replaces each omitted part.
func Shorten(name string, others []string, w int) string {
	if len(name) > maxShortened || w < minShortened {
		return Truncate(name, w)
	}
	if name = Sanitise(name); Width(name) <= w {
		return name
	}
	runes := []rune(name)
	ends := []int{len(runes) - 1, 0}
	// An excerpt such as "build…01" may fit other names too. forks collects the position at which
	// name first differs from each of those, and the next excerpt keeps these positions.
	var forks []int
	for {
		short, known := excerpt(runes, slices.Concat(forks, ends), w), len(forks)
		for _, other := range others {
			if other = Sanitise(other); other != name && fitsExcerpt(other, short) {
				forks = append(forks, min(commonPrefix(runes, []rune(other)), len(runes)-1))
			}
		}
		slices.Sort(forks)
		if forks = slices.Compact(forks); len(forks) == known { // otherwise the next excerpt keeps less of each end, so check again
			return short
		}
	}
}

// fitsExcerpt reports whether name has the parts of an excerpt, in their order.
func fitsExcerpt(name, short string) (ok bool) {
	parts := strings.Split(short, "…")
	if name, ok = strings.CutPrefix(name, parts[0]); !ok || len(parts) == 1 {
		return ok
	}
	for _, part := range parts[1 : len(parts)-1] {
		if _, name, ok = strings.Cut(name, part); !ok {
			return false
		}
	}
	return strings.HasSuffix(name, parts[len(parts)-1])
}

func commonPrefix(a, b []rune) (n int) {
	for n < len(a) && n < len(b) && a[n] == b[n] {
		n++
	}
	return n
}

// excerpt keeps the runes at the anchors, earlier anchors first, and as many of their
// neighbours as fit into w cells.
func excerpt(runes []rune, anchors []int, w int) (text string) {
	keep := make([]bool, len(runes))
	for distance := range w {
		for _, anchor := range anchors {
			for _, i := range []int{anchor + distance, anchor - distance} {
				if i < 0 || i >= len(runes) || keep[i] {
					continue
				}
				keep[i] = true
				longer := elide(runes, keep)
				if Width(longer) > w {
					return text
				}
				text = longer
			}
		}
	}
	return text
}

// elide replaces each run of runes that are not kept with an ellipsis.
func elide(runes []rune, keep []bool) string {
	var b strings.Builder
	for i, r := range runes {
		if keep[i] {
			b.WriteRune(r)
		} else if i == 0 || keep[i-1] {
			b.WriteRune('…')
		}
	}
	return b.String()
}

// shortenFile fits a file name into w cells. It drops the extensions and then leading parts, because a
// backup's name ends with its time and number. If the rest fits another name too, it uses [Shorten].
func shortenFile(name string, others []string, w int) string {
	short := truncateLeft(fileStem(name), w)
	const numberDigits = 6
	wholeParts := short[strings.IndexAny(short, "-T")+1:] // T separates a date from its time
	if strings.HasPrefix(short, "…") && len(wholeParts) >= numberDigits {
		short = "…" + strings.TrimPrefix(wholeParts, "…")
	}
	isConfusable := func(other string) bool {
		return other != name && strings.HasSuffix(Sanitise(fileStem(other)), strings.TrimPrefix(short, "…"))
	}
	if slices.ContainsFunc(others, isConfusable) {
		return Shorten(name, others, w)
	}
	return short
}

// fileStem returns the name of a backup without its extensions.
func fileStem(name string) string { return strings.TrimSuffix(strings.TrimSuffix(name, ".age"), ".db") }

// shortenActor fits an actor such as "token:oncall tcp:192.0.2.7 cli:root" into w cells. It
// keeps the first word, which the relay has verified; the client only claims the last.
func shortenActor(actor string, w int) string {
	if Width(Sanitise(actor)) <= w {
		return actor
	}
	verified, _, _ := strings.Cut(actor, " ")
	if Width(Sanitise(verified)) > w {
		verified = strings.TrimPrefix(verified, "token:")
	}
	return Shorten(verified, nil, w)
}
