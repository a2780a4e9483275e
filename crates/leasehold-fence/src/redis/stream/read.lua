if not redis.REDIS_VERSION then return redis.error_reply('ERR a consumer needs Redis 7 or later, or Valkey') end
local kind = redis.call('TYPE', KEYS[1]).ok
if ARGV[2] == '0' and (kind == 'stream' or kind == 'none') then redis.call('XRANGE', KEYS[1], '+', '+') end
if kind ~= 'stream' then return {kind, 0, 0, '0-0', '0-0', '0-0', {}} end
local list, info = redis.call('XINFO', 'STREAM', KEYS[1]), {}
for i = 1, #list, 2 do info[list[i]] = list[i + 1] end
local is_quiet = ARGV[2] == '0' or info['last-generated-id'] == ARGV[1]
return {kind, info['entries-added'], info['length'], info['recorded-first-entry-id'], info['max-deleted-entry-id'],
  info['last-generated-id'], is_quiet and {} or redis.call('XRANGE', KEYS[1], ARGV[1], '+', 'COUNT', ARGV[2] + 1)}
