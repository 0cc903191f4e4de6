package storage

// restoreWarning is something that the operator must know about a restore.
type restoreWarning struct {
	text string
	// degrades means that the restore may have recovered less than it should. The relay is then
	// unhealthy until the operator acknowledges that.
	degrades bool
}

// restoreWarnings lists warnings in the order in which they are shown.
type restoreWarnings []restoreWarning

// addLosses adds warnings that degrade the recovery.
func (list *restoreWarnings) addLosses(texts ...string) {
	for _, text := range texts {
		*list = append(*list, restoreWarning{text: text, degrades: true})
	}
}

// addAdvice adds warnings that do not degrade the recovery.
func (list *restoreWarnings) addAdvice(texts ...string) {
	for _, text := range texts {
		*list = append(*list, restoreWarning{text: text})
	}
}

// texts returns all warnings, for restore.Options.Warnings.
func (list restoreWarnings) texts() (texts []string) {
	for _, w := range list {
		texts = append(texts, w.text)
	}
	return texts
}

// losses returns the warnings that degrade the recovery, for restore.Options.Losses.
func (list restoreWarnings) losses() (texts []string) {
	for _, w := range list {
		if w.degrades {
			texts = append(texts, w.text)
		}
	}
	return texts
}
