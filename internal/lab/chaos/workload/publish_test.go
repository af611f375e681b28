package workload

import "testing"

// TestDamagedPayload: a message whose text has changed on its way counts as one that nobody has published.
func TestDamagedPayload(t *testing.T) {
	whole := payloadOf("p1-7")
	cut, changed := whole[:len(whole)-1], append([]byte(nil), whole...)
	changed[500] = 'x'
	for want, payload := range map[string][]byte{"p1-7": whole, "p1-7 damaged": cut} {
		if got := idOf(payload); got != want {
			t.Errorf("idOf = %q, want %q", got, want)
		}
	}
	if got := idOf(changed); got != "p1-7 damaged" {
		t.Errorf("idOf = %q for a changed payload", got)
	}
}
