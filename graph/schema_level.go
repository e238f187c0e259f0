package graph

import (
	"reflect"
	"strconv"
)

// FeatureLevel returns the level that a cluster must have reached before it stores s. Earlier releases reject a stored
// schema with a field that they do not know, so this is the highest "level" tag among the fields that s uses.
func (s *Schema) FeatureLevel() uint32 {
	doc := s.doc()
	return doc.featureLevel()
}

// CheckFeatureLevel returns an error that wraps ErrSchema if a cluster at the given level must not store s.
func (s *Schema) CheckFeatureLevel(level uint32) error {
	if required := s.FeatureLevel(); required > level {
		return schemaErrorf("the change needs feature level %d, but the cluster is at level %d; %s",
			required, level, FeatureLevelRemedy)
	}
	return nil
}

// FeatureLevelRemedy says what a user can do about a feature that needs a higher level.
const FeatureLevelRemedy = "upgrade all nodes, and wait for cluster.feature_level_delay or shorten it"

func (doc *schemaDoc) featureLevel() uint32 { return levelOfValue(reflect.ValueOf(doc)) }

func levelOfValue(v reflect.Value) uint32 {
	level := uint32(FirstFeatureLevel)
	switch v.Kind() {
	case reflect.Pointer:
		return levelOfValue(v.Elem())

	case reflect.Slice:
		for i := range v.Len() {
			level = max(level, levelOfValue(v.Index(i)))
		}

	case reflect.Struct:
		for field, value := range v.Fields() {
			if !value.IsZero() {
				level = max(level, levelOfField(field), levelOfValue(value))
			}
		}
	}
	return level
}

func levelOfField(field reflect.StructField) uint32 {
	level, _ := strconv.ParseUint(field.Tag.Get("level"), 10, 32) // The fields of the first level have no tag.
	return max(uint32(level), FirstFeatureLevel)
}
