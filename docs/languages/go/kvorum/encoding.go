package kvorum

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"math/bits"
	"strconv"
	"strings"
	"unicode/utf8"
)

// Key is a tuple of strings and integers. FoundationDB's package has more types, but needs a C library.
type Key []any

// Pack panics if an element is no string, int or int64.
func (key Key) Pack() (packed []byte) {
	for _, element := range key {
		switch element := element.(type) {
		case string:
			packed = append(packed, "\x02"+strings.ReplaceAll(element, "\x00", "\x00\xff")+"\x00"...)
		case int:
			packed = append(packed, packInteger(int64(element))...)
		case int64:
			packed = append(packed, packInteger(element)...)
		default:
			panic(fmt.Sprintf("a key cannot hold a %T", element))
		}
	}
	return packed
}

func packInteger(number int64) []byte {
	sign, magnitude, digits := 1, uint64(number), uint64(number)
	if number < 0 {
		sign, magnitude, digits = -1, -magnitude, digits-1
	}
	size := (bits.Len64(magnitude) + 7) / 8
	return append([]byte{byte(0x14 + sign*size)}, binary.BigEndian.AppendUint64(nil, digits)[8-size:]...)
}

// Unpack reverses Pack. Integers come back as int64.
func Unpack(packed []byte) (Key, error) {
	key := Key{}
	for rest := packed; len(rest) > 0; {
		element := firstElement(rest[0], rest[1:])
		var fits bool
		if rest, fits = bytes.CutPrefix(rest, Key{element}.Pack()); !fits {
			return nil, fmt.Errorf("the key %x is no tuple of strings and int64", packed)
		}
		key = append(key, element)
	}
	return key, nil
}

func firstElement(code byte, body []byte) any {
	if code == 0x02 {
		// UTF-8 never has the byte ff, so ff can stand for an escaped zero.
		text, _, _ := strings.Cut(strings.ReplaceAll(string(body), "\x00\xff", "\xff"), "\x00")
		return strings.ReplaceAll(text, "\xff", "\x00")
	}
	size, number := int(code)-0x14, int64(0)
	for _, digit := range body[:min(max(size, -size), len(body))] {
		if number = number<<8 + int64(digit); size < 0 {
			number -= 0xff
		}
	}
	return number
}

// Encode makes a counter of an integer, and JSON of any other value.
func Encode(value any) ([]byte, error) {
	text, err := json.Marshal(value)
	if string(text) == "null" {
		return nil, errors.New("nil cannot be stored")
	}
	if number, err := strconv.ParseInt(string(text), 10, 64); err == nil && isCounter(counter(number)) {
		return counter(number), nil
	}
	return text, err
}

// Decode is json.Unmarshal that also reads counters.
func Decode(stored []byte, into any) error {
	if isCounter(stored) {
		stored = strconv.AppendInt(nil, int64(binary.LittleEndian.Uint64(stored)), 10)
	}
	return json.Unmarshal(stored, into)
}

func counter(number int64) []byte { return binary.LittleEndian.AppendUint64(nil, uint64(number)) }

func isCounter(stored []byte) bool {
	return len(stored) == 8 && !(utf8.Valid(stored) && json.Valid(stored))
}
