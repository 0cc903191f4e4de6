package cmdutil

import (
	"time"

	"github.com/schollz/progressbar/v3"
)

// barDelay postpones the progress bar, so that quick operations show none.
const barDelay = time.Second

// ProgressBar shows a progress bar, but only on a terminal. finish removes the bar and may
// be called twice.
func ProgressBar(e Streams, title string) (show func(stage string, done, total int64), finish func()) {
	if !IsTerminal(e.Err) {
		return func(string, int64, int64) {}, func() {}
	}
	var bar *progressbar.ProgressBar
	began := time.Now()
	show = func(stage string, done, total int64) {
		if bar == nil {
			if time.Since(began) < barDelay {
				return
			}
			bar = progressbar.NewOptions64(total, progressbar.OptionSetWriter(e.Err), progressbar.OptionSetWidth(30),
				progressbar.OptionSetPredictTime(false), progressbar.OptionClearOnFinish())
		}
		bar.Describe(title + ": " + stage)
		if total != bar.GetMax64() {
			bar.ChangeMax64(max(total, 1))
		}
		_ = bar.Set64(min(done, max(total, 1)-1)) // stop short of full until finish; ignore write errors
	}
	finish = func() {
		if bar != nil {
			_ = bar.Clear()
			bar = nil
			began = time.Now().Add(time.Hour)
		}
	}
	return show, finish
}

// CountingBar is [ProgressBar] for work on a known number of rows.
func CountingBar(e Streams, title, rows string, total int) (show func(done int), finish func()) {
	bar, finish := ProgressBar(e, title)
	return func(done int) { bar(rows, int64(done), int64(total)) }, finish
}
