package widget

import "strings"

// BarChart draws values as bars that are repeat cells wide, top line first. A value of peak
// fills the height. Zero is a baseline, any larger value is higher than that, and a negative
// one is left blank.
func BarChart(values []int64, peak int64, height, repeat int) []string {
	glyphs := []rune(" ▁▂▃▄▅▆▇█")
	perLine := len(glyphs) - 1
	lines := make([]string, height)
	for _, v := range values {
		level := int(min(v+1, 1))
		if v > 0 {
			level = max(2, int(float64(v)/float64(peak)*float64(height*perLine-1)+0.5))
		}
		for i := range lines {
			below := (height - 1 - i) * perLine
			lines[i] += strings.Repeat(string(glyphs[max(0, min(level-below, perLine))]), repeat)
		}
	}
	return lines
}

// Gauge draws a share between 0 and 1 as a bar of w cells. It is full only at 1.
func Gauge(share float64, w int) string {
	w = max(0, w)
	full := int(max(0, min(1, share)) * float64(w))
	return strings.Repeat("█", full) + strings.Repeat("░", w-full)
}
