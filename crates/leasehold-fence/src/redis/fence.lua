-- The functions that check a fencing token, and call the user's function `work`.
--
-- KEYS[1]: the mark. If there is none, the token is compared with the floors of retired marks.
-- ARGV[1]: the writer's token, at most 2^53 - 1, so that Lua's numbers represent it exactly.
-- ARGV[2]: how far a token may exceed the mark.
--
-- Replies:
--   {'done', result}, {'work', error}    the user's function has succeeded, or failed
--   {'stale', mark}, {'stray', mark}     the token is too low, or too high
--   {'mark', error}                      reading or raising the mark has failed
--   {'unreadable'}, {'floor'}            the mark, or the list of floors, is malformed
--   {'evicts', policy}                   the server may evict the mark

-- Returns the server's policy if it may evict keys without an expiry, and the user may read it.
local function evicting_policy()
  -- The server logs each denial, so it is asked for the right first. Redis 6.2 cannot be asked.
  local is_known, may_read = pcall(redis.acl_check_cmd, 'INFO', 'memory')
  local info = (may_read or not is_known) and redis.pcall('INFO', 'memory')
  if type(info) ~= 'string' or string.find(info, '\nmaxmemory:0\r', 1, true) then return end
  local policy = string.match(info, '\nmaxmemory_policy:(%S+)')
  -- A managed service may have its own names for policies, so only those that are known to be safe pass.
  if policy and policy ~= 'noeviction' and string.sub(policy, 1, 9) ~= 'volatile-' then return policy end
end

-- Raises the mark at `key`, or returns the reply that refuses the token.
local function check(key, presented)
  local mark = redis.pcall('GET', key)
  if type(mark) == 'table' then return {'mark', mark.err} end
  if mark and not (string.find(mark, '^[1-9]%d*$') and #mark <= 16 and tonumber(mark) <= 9007199254740991) then
    return {'unreadable'}
  end
  if mark and tonumber(presented) < tonumber(mark) then return {'stale', mark} end
  if mark and tonumber(presented) - tonumber(mark) > tonumber(ARGV[2]) then return {'stray', mark} end
  local floors, lease = string.match(mark and '' or key, '^({[^}]*}:fence:)(.+)$')
  -- The key is not declared, and a refusal to read it is ignored: a user who retires no marks needs no right to it.
  floors = floors and redis.pcall('GET', floors)
  if type(floors) == 'table' and string.find(floors.err, 'WRONGTYPE', 1, true) then return {'floor'} end
  local floor = '0'
  for line in string.gmatch(type(floors) == 'string' and floors or '', '[^\n]+') do
    local token, prefix = string.match(line, '^(%d+) (.+)$')
    if not token then return {'floor'} end
    if string.sub(lease, 1, #prefix) == prefix and tonumber(token) > tonumber(floor) then floor = token end
  end
  if tonumber(presented) < tonumber(floor) then return {'stale', floor} end
  if mark ~= presented then
    -- A token that equals the mark is safe on any server, so only a term's first write pays for this.
    local policy = evicting_policy()
    if policy then return {'evicts', policy} end
    local kept = redis.pcall('SET', key, presented)
    if kept.err then return {'mark', kept.err} end
  end
end

local function message_of(failure)
  return type(failure) == 'table' and failure.err or tostring(failure)
end

-- Calls `work` with the keys and arguments from these positions on, and returns the reply.
local function run(first_key, first_arg)
  -- One by one: unpack takes no more than some thousands.
  local keys, args = {}, {}
  for i = first_key, #KEYS do keys[i - first_key + 1] = KEYS[i] end
  for i = first_arg, #ARGV do args[i - first_arg + 1] = ARGV[i] end
  local done, answer = pcall(work, keys, args)
  if not done or type(answer) == 'table' and answer.err then return {'work', message_of(answer)} end
  return {'done', answer}
end
