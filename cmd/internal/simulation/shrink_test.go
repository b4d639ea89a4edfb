package simulation

import (
	"fmt"
	"maps"
	"slices"
)

// shrink returns the shortest script that it can find for which fails is still true.
func shrink(s script, fails func(script) bool) script {
	for isSimpler := true; isSimpler; {
		before := s.String()
		for s.days() > 1 && fails(s.without("days")) { // Days cost the most time.
			s = s.without("days")
		}
		for s.days() > 1 && fails(s.withoutFirstDay()) {
			s = s.withoutFirstDay()
		}
		for size := (len(s.events) + 1) / 2; size > 0; size /= 2 {
			for i := 0; i+size <= len(s.events); {
				if shorter := (script{features: s.features, events: slices.Delete(slices.Clone(s.events), i, i+size)}); fails(shorter) {
					s = shorter
				} else {
					i += size
				}
			}
		}
		for _, name := range slices.Sorted(maps.Keys(s.features)) {
			if simpler := s.without(name); name != "days" && simpler.String() != s.String() && fails(simpler) {
				s = simpler
			}
		}
		isSimpler = s.String() != before
	}
	return s
}

// without removes a feature or the last day, or replaces the feed by MoldUDP64.
func (s script) without(name string) script {
	s.features = maps.Clone(s.features)
	switch name {
	case "alone": // A second site is not simpler.
	case "feed":
		s.features[name] = mold
		delete(s.features, "units")
	case "days":
		s.features[name] = fmt.Sprint(max(s.days()-1, 1))
		s.events = slices.DeleteFunc(slices.Clone(s.events), func(e event) bool { return e.at >= s.end() })
	default:
		delete(s.features, name)
		s.events = slices.DeleteFunc(slices.Clone(s.events), func(e event) bool { return kindNamed(e.kind).needs == name })
	}
	return s
}

func (s script) withoutFirstDay() script {
	later := script{features: s.without("days").features}
	for _, e := range s.events {
		if e.at > dayLength {
			e.at -= dayLength
			e.until = max(e.until-dayLength, 0)
			later.events = append(later.events, e)
		}
	}
	return later
}
