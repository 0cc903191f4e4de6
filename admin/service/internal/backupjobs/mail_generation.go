package backupjobs

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/agentmbx/agentmbx/backup/offsite"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
)

const (
	// maxSegments limits the downloads of a recovery, in addition to those that the mail itself needs.
	maxSegments = 4000
	// After minGenerationLife, a generation is replaced if less than half of its mail still waits.
	minGenerationLife = 5 * time.Minute
	generationSlack   = 64 << 10
	// With maxGenerations in the bucket, another begins only if the last review could remove what it should.
	maxGenerations = 3
)

var errMailPilesUp = errors.New("uploads have stopped, because the earlier copies cannot be removed")

// mailGeneration is the generation that a mailUploader is writing.
type mailGeneration struct {
	*offsite.MailWriter
	base     []mailRange      // what the base still lacks
	replaces offsite.Segments // the store's segments when this generation began
	ending   bool             // the pending segment ends the base
	complete bool             // the base is in the bucket
	endsMail bool             // an end segment follows some of its mail

	lacksNewMail bool // the pending segment has new mail

	began    time.Time // at its first segment
	caughtUp time.Time // see uploadProgress.through
	recorded int64     // the last segment that the store has recorded
	bytes    int64     // of its mail

	// These are as they were when it began; see hasWithdrawnMail.
	lastPurge    int64
	omittedHolds int
	sawPurge     bool
}

// mailFacts is what a mailUploader reads from the store before each upload of new mail.
type mailFacts struct {
	heads        mailCursor
	bytes        int64
	storeCreated time.Time
	purging      bool
	lastPurge    int64 // the ID of its log entry
}

func readMailFacts(r store.Reader) (f mailFacts, err error) {
	in, infoErr := r.Info()
	totals, totalsErr := r.Totals()
	_, purging, purgeErr := relay.NextPurge(r)
	purges, logErr := r.Log("account-purged", 0, 1)
	f = mailFacts{bytes: totals.Bytes, storeCreated: in.CreatedAt, purging: purging}
	if len(purges) > 0 {
		f.lastPurge = purges[0].ID
	}
	f.heads, err = readHeads(r)
	return f, cmp.Or(infoErr, totalsErr, purgeErr, logErr, err)
}

// chooseGeneration begins a new generation if one is due. It returns an error if there is none to write to.
func (u *mailUploader) chooseGeneration(ctx context.Context, found mailFacts, hasNewMail bool) error {
	b, g := u.bucket, u.generation
	if g == nil {
		return u.beginGeneration(ctx, found)
	}
	g.sawPurge = g.sawPurge || found.purging
	if !g.complete {
		return nil
	}
	_, n := g.Last()
	age := b.now().Sub(g.began).Abs()
	tooOld := n > 0 && age >= offsite.GenerationLife && (g.bytes > 0 || hasNewMail)
	mustEnd := tooOld || n >= maxSegments+found.bytes/segmentBytes
	savesSpace := g.isMostlyGone(found) && age >= minGenerationLife && !b.Bucket.Client().AppendOnly()
	if due := mustEnd || savesSpace || u.renew.Load() || u.hasWithdrawnMail(found) || u.isUnneeded(b.keeper.lastReview()); !due {
		return nil
	}
	err := u.beginGeneration(ctx, found)
	if errors.Is(err, errMailNotReady) || errors.Is(err, errMailPilesUp) && !mustEnd {
		return nil
	}
	return err
}

// addEnd makes an end segment the pending one.
func (g *mailGeneration) addEnd() error {
	g.Through, g.endsMail = g.caughtUp, g.bytes > 0
	return g.EndBase(g.replaces)
}

// isMostlyGone reports whether less than half of g's mail still waits.
func (g *mailGeneration) isMostlyGone(found mailFacts) bool {
	if found.bytes == 0 {
		return g.bytes > 0
	}
	return g.bytes > 2*found.bytes+generationSlack
}

// isWriting reports whether the named generation is the current one.
func (u *mailUploader) isWriting(name string) bool {
	_, current := u.progress.uploaded[name]
	return current
}

// abandonGeneration gives up the current generation and its pending segment. The next one's base has that mail.
func (u *mailUploader) abandonGeneration() {
	keeper := u.bucket.keeper
	keeper.listing.Lock() // a review would take the generation's removal for a loss
	defer keeper.listing.Unlock()
	u.generation, u.covered, u.progress.uploaded, u.progress.replaced = nil, false, nil, nil
	u.publish()
	keeper.requestReview()
}

// hasWithdrawnMail reports whether the generation may have mail that was purged, or whose hold the
// revocation record omits.
func (u *mailUploader) hasWithdrawnMail(found mailFacts) bool {
	g, omitted := u.generation, u.bucket.lastRecord().OmittedItems
	purged := !found.purging && (g.sawPurge || found.lastPurge != g.lastPurge)
	return g.bytes > 0 && (purged || omitted > 0 && omitted != g.omittedHolds)
}

func (u *mailUploader) beginGeneration(ctx context.Context, found mailFacts) (err error) {
	b := u.bucket
	// A request that follows the read of the store's segments needs another generation.
	requested := u.renew.Swap(false)
	defer func() {
		if err != nil && requested {
			u.renew.Store(true)
		}
	}()
	if !b.keeper.listing.TryLock() {
		return errMailNotReady
	}
	defer b.keeper.listing.Unlock()
	review, recipients := b.keeper.lastReview(), b.currentFolder().Recipients
	if !review.hasListed { // a recovery could not read mail that cannot be listed
		return errMailNotReady
	}
	if err := b.checkUpload(len(recipients) > 0); err != nil {
		return err
	}
	has, err := store.View(ctx, b.Store, readSegments)
	switch crowded := len(has) >= maxGenerations; {
	case err != nil:
		return err
	case crowded && cmp.Or(review.listErr, review.removeErr) != nil:
		return errMailPilesUp
	case crowded && !review.hasRemoved:
		return errMailNotReady
	}
	writer, err := b.Bucket.NewMailWriter(ctx, found.storeCreated, b.now(), has, recipients)
	if err != nil {
		return err
	}
	if u.isUnneeded(review) {
		has[review.alone] = offsite.AllSegments
		if err := b.editSegments(ctx, func(stored offsite.Segments) { stored.Add(has) }); err != nil {
			return err
		}
		defer b.keeper.requestReview()
	}
	g := &mailGeneration{MailWriter: writer, base: mailCursor{}.rangesTo(u.cursor), replaces: has,
		lastPurge: found.lastPurge, omittedHolds: b.lastRecord().OmittedItems, sawPurge: found.purging}
	if err := b.Store.View(ctx, g.describeBase); err != nil {
		return err
	}
	g.complete = len(g.base) == 0
	for _, n := range has {
		g.complete = g.complete && n == offsite.AllSegments
	}
	name, _ := g.Last()
	u.generation, u.progress.uploaded, u.progress.replaced = g, offsite.Segments{name: 0}, nil
	u.publish()
	return nil
}

// isUnneeded reports whether the current generation only says what it replaces, and all that has gone.
func (u *mailUploader) isUnneeded(review reviewResult) bool {
	if u.generation == nil {
		return false
	}
	name, n := u.generation.Last()
	return n > 0 && u.generation.bytes == 0 && review.alone == name
}

// describeBase gives the writer the items of the base, so that a recovery can report what an unfinished one lacks.
func (g *mailGeneration) describeBase(r store.Reader) error {
	through := mailCursor{}
	for _, part := range g.base {
		through[part.target] = part.through
	}
	return eachWaitingItem(r, func(it store.Item) {
		if it.Seq <= through[it.Target] {
			g.ExpectInBase(it)
		}
	})
}

// eachWaitingItem calls each for all queued and held items, without Wire.
func eachWaitingItem(r store.Reader, each func(store.Item)) error {
	visit := func(it store.Item) bool {
		each(it)
		return true
	}
	return errors.Join(r.Items(store.ItemMark{}, visit), r.Quarantine(nil, func(h store.HeldItem) bool { return visit(h.Item) }))
}
