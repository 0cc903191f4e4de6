package widget

import (
	"cmp"
	"strings"

	"github.com/charmbracelet/lipgloss"
)

// A Panel's border takes PanelLines of its height. For text, its border and padding take
// PanelCells of its width.
const (
	PanelLines = 2
	PanelCells = 4
)

// Panel is a frame with labels in its border. It sanitises the labels.
//
//	╭─ Title · Highlight · Caption ──────╮
//	╰─ Note ─────────────────── Position ─╯
type Panel struct {
	Theme                     *Theme
	Title, Highlight, Caption string
	Note, Position            string
	Tone                      Tone // of the border and the title; Plain draws a faint border
	Heavy                     bool // has a thick border, which is distinct even without colour
	Bare                      bool // has no border, so that each label takes a line of its own
}

// label is a text in a border.
type label struct {
	text string
	tone Tone
}

// Draw returns h lines of w cells, with the styled lines inside the border. Use Padded for
// lines of text; a Table has its own padding.
func (p Panel) Draw(lines []string, w, h int) []string {
	if p.Bare {
		return p.drawBare(lines, w)
	}
	if w <= PanelCells || h <= PanelLines {
		return []string{Truncate(p.Title, w)}[:max(0, min(h, 1))]
	}
	b := lipgloss.RoundedBorder()
	if p.Heavy {
		b = lipgloss.ThickBorder()
	}
	titles := []label{{p.Title, cmp.Or(p.Tone, Strong)}, {p.Highlight, Warn}, {p.Caption, Faint}}
	out := []string{p.drawEdge(b.TopLeft, b.Top, b.TopRight, titles, "", w)}
	left, right := p.paintBorder(b.Left), p.paintBorder(b.Right)
	for i := range h - PanelLines {
		line := ""
		if i < len(lines) {
			line = lines[i]
		}
		out = append(out, left+FitStyled(line, w-2)+right)
	}
	return append(out, p.drawEdge(b.BottomLeft, b.Bottom, b.BottomRight, []label{{p.Note, p.Tone}}, p.Position, w))
}

func (p Panel) paintBorder(s string) string { return p.Theme.Paint(cmp.Or(p.Tone, Faint), s) }

// drawEdge draws the top or the bottom of the border. It cuts the later labels first, and end last.
func (p Panel) drawEdge(left, rule, right string, labels []label, end string, w int) string {
	const minLabel = 4 // a shorter part of a label says nothing
	free, head, tail := w-4, "", ""
	if end = Truncate(end, free-2); end != "" {
		free, tail = free-Width(end)-2, " "+p.Theme.Faint(end)+" "
	}
	for _, l := range labels {
		separator := ""
		if head != "" {
			separator = "·"
		}
		space := free - Width(separator) - 2
		if l.text == "" || space < minLabel {
			continue
		}
		text := Truncate(l.text, space)
		head += p.Theme.Faint(separator) + " " + p.Theme.Paint(l.tone, text) + " "
		free -= Width(separator) + Width(text) + 2
	}
	return p.paintBorder(left+rule) + head + p.paintBorder(strings.Repeat(rule, free)) + tail + p.paintBorder(rule+right)
}

func (p Panel) drawBare(lines []string, w int) (out []string) {
	add := func(labels ...string) {
		for _, text := range labels {
			if text != "" {
				out = append(out, Truncate(text, w))
			}
		}
	}
	add(p.Highlight, p.Caption)
	out = append(out, lines...)
	add(p.Note, p.Position)
	return out
}

// Padded indents lines of text for a Panel.
func (p Panel) Padded(lines []string) (padded []string) {
	if p.Bare {
		return lines
	}
	for _, l := range lines {
		padded = append(padded, " "+l)
	}
	return padded
}

// Beside draws right next to left, whose lines must all have the same width, as a Panel's do.
// lipgloss.JoinHorizontal would pad them by its own measure, which can be less than Width.
func Beside(left, right []string) (lines []string) {
	for i, l := range left {
		if i < len(right) {
			l += right[i]
		}
		lines = append(lines, l)
	}
	return lines
}

// overlayMargin is the number of blank cells on each side of an overlay.
const overlayMargin = 3

// Overlay draws box centred over base, which is w columns wide and h lines high, and greys out base.
func Overlay(t *Theme, base, box string, w, h int) string {
	lines := strings.Split(Block(strings.Split(StripStyles(base), "\n"), w, h), "\n")
	drawn := strings.Split(box, "\n")
	top := max(0, (h-len(drawn))/2)
	for i, l := range lines {
		if i < top || i >= top+len(drawn) {
			lines[i] = t.Faint(l)
			continue
		}
		middle := TruncateStyled(drawn[i-top], w)
		before := (w - Width(middle)) / 2
		after := w - before - Width(middle)
		left, right := truncateCells(l, before-overlayMargin), lastCells(FitStyled(l, w), after-overlayMargin)
		lines[i] = FitStyled(t.Faint(left), before) + middle + strings.Repeat(" ", after-Width(right)) + t.Faint(right)
	}
	return strings.Join(lines, "\n")
}
