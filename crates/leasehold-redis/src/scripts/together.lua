-- Included in the script of a batch: the commands that several swaps share. A call costs more than the work that it does.
--
-- The user may lack the right to these commands, and a hosted server may lack the command. So they only save time: `swap.lua`
-- makes single calls for whatever they have not done. They get its KEYS, which begin with `count` entries.

-- Returns the entries that exist, or nothing; whether no entry exists; and whether none of their keys in layout 1 does.
-- Those follow the entries, up to `last`, and usually are absent.
local function read_together(KEYS, count, last, should_be_absent)
  if should_be_absent and pcall('EXISTS', unpack(KEYS, 1, last)) == 0 then return false, true, last > count end
  return pcall('MGET', unpack(KEYS, 1, count)), false, last > count and pcall('EXISTS', unpack(KEYS, count + 1, last)) == 0
end

-- Writes those of `entries` that are not false, and adds their names to `set`, if there is one. The first name is
-- `ARGV[name]`, and `width` arguments lead to the next. Returns whether the entries were written, and whether the names were.
local function write_together(KEYS, ARGV, entries, set, name, width)
  -- A list that grows is slow, so these begin as copies that are long enough.
  local words, names, n = {unpack(ARGV, 1, 2 * #entries)}, set and {unpack(entries)}, 0
  for i = 1, #entries do
    if entries[i] then
      n = n + 1
      words[2 * n - 1] = KEYS[i]
      words[2 * n] = entries[i]
      if set then names[n] = ARGV[name + (i - 1) * width] end
    end
  end
  if n < 2 then return false, false end
  -- If an entry is then refused, its name stays in the index, but is not listed.
  local are_indexed = set and type(pcall('SADD', set, unpack(names, 1, n))) == 'number'
  -- The server logs each denial, so it is asked for the right first. Redis 6.2 cannot be asked, and yields an error's text.
  local _, may_write = protect(redis.acl_check_cmd, 'MSET', words[1], '')
  return may_write and not pcall('MSET', unpack(words, 1, 2 * n)).err, are_indexed
end
